# A PostgreSQL server with idem, from the staged tree that test/run made and put
# into PATH.
#
#	my $node = Idem::Cluster->start_new('main', kafka => $kafka);
#
# It is a PostgreSQL::Test::Cluster, with what the tests of idem need on top.

package Idem::Cluster;

use strict;
use warnings FATAL => 'all';

use Cwd ();
use JSON::PP ();
use PostgreSQL::Test::Cluster;
# Nothing imported: its functions would hide the methods of the same names.
use PostgreSQL::Test::Utils ();
use Test::More ();

use Idem::Relay;
use Idem::Session;
use Idem::Wait;

use parent -norequire, 'PostgreSQL::Test::Cluster';

my $root = Cwd::realpath(__FILE__) =~ s{/test/support/perl/Idem/Cluster\.pm$}{}r;

# Columns of idem.relay_status that tests look at.
my @status_columns = qw(pid state hint brokers in_flight published failed last_error);

# At midnight UTC events begin to go to another leaf.  A test that would begin in the last five
# minutes of a day waits for the next, before it has started anything.
INIT
{
	my $midnight = 86_400 * int((time + 300) / 86_400);

	wait_until('midnight UTC has passed', sub { return time >= $midnight }, deadline => 360);
}

# Makes, configures and starts a server.
#
#	kafka => $kafka		brokers of the relay; without it there are none
#	databases => 'a,b'	idem.databases, 'postgres' unless given
#	preload => 0		without shared_preload_libraries
#	extension => 0		without CREATE EXTENSION in the database postgres
#	plain => 1			the plain SQL install instead of the extension, and nothing preloaded; IDEM_PLAIN is the default.
#						With kafka, idem-relay serves the database postgres, and logs to the server's log.
#	tells_waits => 1	its log tells who waits for a lock: waits_told()
#	installation => $dir	the folder with another server's bin, in place of that in PATH
#	conf => 'lines'		more of postgresql.conf, wins over ours
sub start_new
{
	my ($class, $name, %options) = @_;
	my $node = $class->new($name, install_path => $options{installation});

	$node->{plain} = $options{plain} // $ENV{IDEM_PLAIN};
	$options{preload} = 0 if $node->{plain};
	# whatever the machine's locale is
	$node->init(extra => [ '--encoding=UTF8', '--locale=C.UTF-8' ]);
	$node->append_conf('postgresql.conf', _configuration(%options));
	$node->{kafka} = $options{kafka};
	$node->append_conf('postgresql.conf', "idem.test_points = ''") if $node->{plain} && $node->{kafka};
	$node->start;
	$node->safe_psql('postgres', 'CREATE ROLE idem_owner LOGIN CREATEDB') if $node->{plain};
	return $node unless $options{extension} // 1;
	$node->install('postgres');
	$node->start_relay('postgres') if $node->{kafka};
	return $node;
}

# Starts and supervises idem-relay for a plain install, with the settings of postgresql.conf.  (The extension starts
# its own worker.)  The role is named like the worker's backend_type, so one condition finds both in pg_stat_activity.
sub start_relay
{
	my ($self, $database, @arguments) = @_;

	return unless $self->{plain};
	$self->safe_psql($database, <<'EOF_SQL');
SELECT 'CREATE ROLE "idem relay" LOGIN' WHERE to_regrole('"idem relay"') IS NULL \gexec
SET ROLE idem_owner;
SELECT idem.grant_rights('relay', '"idem relay"');
INSERT INTO idem.settings
SELECT name, value FROM jsonb_object_keys(idem.setting_definitions()) AS name, current_setting('idem.' || name, true) AS value WHERE value <> ''
UNION ALL SELECT 'retention_at', to_char(now() + interval '12 h', 'HH24:00')
ON CONFLICT DO NOTHING;
EOF_SQL
	return $self->launch_relay($database, @arguments);
}

# Only the process, for a database that has had a relay.  From PostgreSQL 18 on, a GRANT would wait for a locked table.
sub launch_relay
{
	my ($self, $database, @arguments) = @_;
	my ($brokers, $file) = map { $self->value("SELECT current_setting('idem.$_', true)", $database) } qw(kafka_brokers kafka_config_file);
	$brokers ||= $self->{kafka}->brokers if $self->{kafka};
	local $ENV{IDEM_TEST_POINTS} = 1;
	$self->{relay}{$database} = Idem::Relay->start(
		[ '--dbname', $self->connstr($database) . " user='idem relay'", '--brokers', $brokers, '--kafka-config', $file, @arguments ],
		log => $self->logfile, supervised => 1);
	return;
}

# Has the relay reread its Kafka file.
sub reload_relay
{
	my ($self) = @_;

	return $self->value('SELECT pg_reload_conf()') unless $self->{plain};
	return kill 'HUP', $self->relay_process;
}

# Waits until a new relay has refused its Kafka file.  A worker then shows the error in its status, and idem-relay exits.
sub wait_misconfigured
{
	my ($self, $error) = @_;

	return $self->{relay}{postgres}->wait_logged(qr/FATAL:  idem relay: (?:.*\n)?.*$error(?s:.*)exited with exit code 1/) if $self->{plain};
	return wait_until("the relay is misconfigured: $error", sub {
		my $seen = $self->relay_status;
		return ($seen->{state} eq 'misconfigured' && $seen->{last_error} =~ $error && $seen->{hint} =~ /see last_error/ ? 1 : 0, $seen);
	});
}

sub stop_relay
{
	my ($self, $database) = @_;
	my $relay = delete $self->{relay}{$database} or return;

	$relay->end('KILL');
	wait_until('the relay has disconnected', sub { return $self->value('SELECT idem.relay_pid()', $database) eq '' });
	return;
}

# The process that runs the relay's loop.  For idem-relay, the pid of idem.relay_status is that of its backend.
sub relay_process
{
	my ($self) = @_;

	return $self->{plain} ? $self->{relay}{postgres}->pid : $self->wait_new_worker(0);
}

# The text of the plain SQL install.
sub plain_sql
{
	my ($self, $schema) = @_;
	my ($version) = PostgreSQL::Test::Utils::slurp_file("$root/idem.control") =~ /^default_version = '(.*)'/m;
	my ($sql, $error) = PostgreSQL::Test::Utils::run_command([ "$root/sql/plain/build", $version, $schema // 'public' ]);

	die $error if $error ne '';
	return $sql;
}

# Installs idem in the form that the server was started for.  The plain one belongs to idem_owner, who is no superuser.
sub install
{
	my ($self, $database) = @_;

	return $self->safe_psql($database, 'CREATE EXTENSION idem') unless $self->{plain};
	return $self->safe_psql($database, qq{ALTER DATABASE "$database" OWNER TO idem_owner; SET SESSION AUTHORIZATION idem_owner;\n} . $self->plain_sql);
}

# Runs an example's setup file from psql's standard input, as a superuser.  It creates the extension, unless the plain SQL install is there.
sub set_up
{
	my ($self, $database, $path) = @_;

	$self->install($database) if $self->{plain};
	return $self->safe_psql($database, PostgreSQL::Test::Utils::slurp_file($path));
}

# Makes a plain install honour SET idem.NAME and idem.test_clock.
sub allow_set
{
	my ($self, $database) = @_;

	return unless $self->{plain};
	return $self->safe_psql($database // 'postgres', "SET ROLE idem_owner;\n\\i $root/test/support/plain/settings.sql");
}

# A real server's durability: the tests kill servers and look at what is left.  Autovacuum would take locks and move
# counters at moments of its own.
sub _configuration
{
	my (%options) = @_;
	my $conf = <<'EOF_CONF';
fsync = on
full_page_writes = on
restart_after_crash = on
max_connections = 60
max_prepared_transactions = 10
autovacuum = off
log_min_duration_statement = -1
log_statement = none
EOF_CONF

	if (!defined $options{preload} || $options{preload})
	{
		my $databases = $options{databases} // 'postgres';

		$conf .= "shared_preload_libraries = 'idem'\nidem.databases = '$databases'\n";
		# The daily sweep is half a day away: it would remove the old rows that tests write.
		$conf .= sprintf "idem.retention_at = '%02d:00'\n", ((localtime)[2] + 12) % 24;
		$conf .= "idem.kafka_brokers = '" . $options{kafka}->brokers . "'\n" if $options{kafka};
	}
	$conf .= "log_lock_waits = on\ndeadlock_timeout = '1ms'\n" if $options{tells_waits};
	return $conf . ($options{conf} // '');
}

# Each wait for a lock that took longer than a millisecond.  (Sessions that make a table
# longer do so by turns.)
sub waits_told
{
	my ($self) = @_;

	return grep { !/on extension of relation/ }
	  PostgreSQL::Test::Utils::slurp_file($self->logfile) =~ /LOG:  (process \d+ still waiting for .*) after /g;
}

# One value or row of values, as psql prints it.  It comes from a session that is kept for
# this, since to begin one takes more time than most queries.  Where a session of its own
# matters, safe_psql has one.
sub value
{
	my ($self, $sql, $database) = @_;
	my $kept = \$self->{kept}{ $database // 'postgres' };

	# as good as new; not if the server has restarted, or a transaction was left open
	if ($$kept)
	{
		my $answer = eval { $$kept->try('DISCARD ALL') };

		$$kept->quit, $$kept = undef if !$answer || $answer->{lost} || $answer->{sqlstate};
	}
	$$kept //= $self->session($database);
	return $$kept->query($sql);
}

# Ends the session that value() keeps in a database, for statements that need the database for themselves.
sub leave
{
	my ($self, $database) = @_;
	my $kept = delete $self->{kept}{$database} or return;

	$kept->quit;
	wait_until("the session in $database has ended", sub { return !kill 0, $kept->pid });
	return;
}

# The rows of a query, as a list of hashes; bytes are best asked for as hex.
sub rows
{
	my ($self, $query, $database) = @_;
	my $json = $self->value(
		"SELECT coalesce(json_agg(row_to_json(q)), '[]') FROM ($query) AS q", $database);

	return @{ JSON::PP->new->utf8->decode($json) };
}

# The rows of the outbox by seq, each with key and value as the bytes (undef:
# NULL) that its Kafka record must have.
sub outbox
{
	my ($self, $database) = @_;
	my @rows = $self->rows(<<'EOF_SQL', $database);
SELECT seq, slot, event_id, topic, aggregate_id, event_type, headers,
	encode(convert_to(partition_key, 'UTF8'), 'hex') AS key,
	encode(coalesce(payload_bytes, convert_to(payload::text, 'UTF8')), 'hex') AS value,
	to_char(created_at AT TIME ZONE 'UTC', 'YYYY-MM-DD"T"HH24:MI:SS.US"Z"') AS created_at,
	floor(extract(epoch FROM created_at) * 1000)::bigint AS created_ms,
	published_at IS NOT NULL AS published, kafka_partition AS partition, kafka_offset AS offset
FROM idem.outbox ORDER BY seq
EOF_SQL

	foreach my $row (@rows)
	{
		defined $row->{$_} and $row->{$_} = pack 'H*', $row->{$_} foreach qw(key value);
	}
	return @rows;
}

# { output, sqlstate, error } of statements that may fail.
sub try
{
	my ($self, $sql, $database) = @_;
	my ($output, $error) = ('', '');

	$self->psql(
		$database // 'postgres', $sql,
		stdout => \$output, stderr => \$error,
		extra_params => [ '--set', 'VERBOSITY=verbose' ], on_error_stop => 1);
	return {
		output => $output,
		error => $error,
		sqlstate => $error =~ /(?:ERROR|FATAL):\s+([0-9A-Z]{5}):/ ? $1 : '',
	};
}

sub session
{
	my ($self, $database) = @_;

	return Idem::Session->new($self->connstr($database // 'postgres'));
}

# Settings of the running server, as ALTER SYSTEM and a reload set them; or as idem.settings does, for idem-relay's window.
sub set
{
	my ($self, %settings) = @_;

	foreach my $name (sort keys %settings)
	{
		$self->value($self->{plain} && $name =~ /^idem\.(relay_\w+)/
			? "INSERT INTO idem.settings VALUES ('$1', '$settings{$name}') ON CONFLICT (name) DO UPDATE SET value = excluded.value"
			: "ALTER SYSTEM SET $name = '$settings{$name}'");
	}
	$self->reload;
	# The postmaster passes the signal on before it accepts another connection.
	$self->wait_up if exists $settings{'idem.test_points'};
	return;
}

sub reset
{
	my ($self, @names) = @_;

	$self->value("ALTER SYSTEM RESET $_") foreach @names;
	$self->reload;
	return;
}

# Runs a block while the relay stands between two iterations of its loop, and returns the block's value.  There the
# relay has no table locked, and has reported its status and its statistics.  One that starts meanwhile stops there too.
#
# The hold wakes the relay, so it does not suit a test of what else does.  idem-relay waits in a second connection,
# whose snapshot would keep CREATE INDEX CONCURRENTLY from ending.
sub while_relay_held
{
	my ($self, $block, $database) = @_;

	# A server without this setting has no relay that start_new has set up.
	return $block->() if $self->safe_psql('postgres', q{SELECT current_setting('idem.test_points', true) IS NULL}) eq 't';

	my $holder = $self->session($database);
	my $other_points = $holder->query('SHOW idem.test_points');

	$holder->query(q{SELECT pg_advisory_lock(7357, hashtext('relay-turn'))});
	$self->set('idem.test_points' => "relay-turn=wait, $other_points");
	wait_until('the relay is held, or there is none', sub {
		my $blocked = $holder->query('SELECT count(*) FROM pg_stat_activity WHERE pg_backend_pid() = ANY (pg_blocking_pids(pid))');

		return $blocked || !$self->_has_relay($database);
	});
	my $result = $block->();
	$self->set('idem.test_points' => $other_points);
	$holder->quit;
	return $result;
}

sub _has_relay
{
	my ($self, $database) = @_;

	return exists $self->{relay}{ $database // 'postgres' } if $self->{plain};
	return $self->value(q{SELECT count(*) FROM pg_stat_activity WHERE backend_type = 'idem relay' AND datname = current_database()}, $database);
}

# Like value(), for counters of the relay or the server: they include all that the relay and value() have done so far.
sub value_at_rest
{
	my ($self, $sql) = @_;

	$self->value('SELECT pg_stat_force_next_flush()');
	return $self->while_relay_held(sub { return $self->value($sql) });
}

# How many rows of the outbox were read so far, by the relay and by the test.
sub outbox_rows_read
{
	my ($self) = @_;

	return $self->value_at_rest(q{SELECT sum(coalesce(idx_tup_fetch, 0) + seq_tup_read) FROM pg_stat_all_tables
		WHERE schemaname = 'idem' AND relname ~ '^outbox_\d\d$'});
}

# idem.relay_status as a hash.  Whichever test asks, a relay that retries has to say why.
sub relay_status
{
	my ($self, $database) = @_;
	my $line = $self->value(
		'SELECT ' . join(', ', map { "replace(coalesce($_\:\:text, ''), '|', '/')" } @status_columns)
		  . ' FROM idem.relay_status',
		$database);
	my %status;

	@status{@status_columns} = split /\|/, $line, -1;
	Test::More::fail('the state "retrying" has a reason') if $status{state} eq 'retrying' && $status{last_error} eq '';
	return \%status;
}

# A text without the relay's report of a silent broker, if the outbox shows that an event did wait that long.
sub without_true_silence
{
	my ($self, $text, $database) = @_;

	return $text unless $self->value(q{SELECT count(*) FROM idem.outbox WHERE published_at - created_at BETWEEN '2 s' AND '10 min'}, $database);
	return $text =~ s/no answer from \S+ for 2 s$//r;
}

sub wait_state
{
	my ($self, $state, $database) = @_;

	return wait_until(
		"relay is in state \"$state\"",
		sub { my $seen = $self->relay_status($database); return ($seen->{state} eq $state && $seen, $seen) });
}

# Waits until a session of this server waits for a lock.
sub wait_blocked
{
	my ($self, $session, $name) = @_;

	wait_until($name, sub { my $seen = $self->value('SELECT wait_event_type FROM pg_stat_activity WHERE pid = ' . $session->pid); return ($seen eq 'Lock', $seen) });
	return;
}

# Waits until the worker is idle, and has run no transaction between so many looks at it.  idem-relay goes on polling,
# but only a relay at rest makes long pauses.
sub wait_rest
{
	my ($self, $looks) = @_;
	my ($last, $same) = ('', 0);

	wait_until(
		"the worker is at rest at $looks looks",
		sub {
			return $self->value(q{SELECT count(*) FROM pg_stat_activity
				WHERE application_name = 'idem relay' AND state = 'idle' AND state_change < now() - interval '100 ms'}) if $self->{plain};

			my $now = $self->value(
				q{SELECT state, query_start, xact_start, backend_xid, backend_xmin, wait_event FROM pg_stat_activity WHERE backend_type = 'idem relay'});

			$same = $now eq $last && $now =~ /^idle\|/ ? $same + 1 : 0;
			$last = $now;
			return ($same >= $looks, $now);
		});
	return;
}

# Waits for a worker other than the one with this process id.
sub wait_new_worker
{
	my ($self, $old) = @_;

	return wait_until(
		"another relay worker than process $old",
		sub {
			my $seen = eval { $self->relay_status } // return (0, $@);
			return ($seen->{pid} ne '' && $seen->{pid} ne $old && $seen->{pid}, $seen);
		});
}

# How many transactions the relay's worker has run: it stands in one, of which the server
# shows the number.  A row of the topic is written for that.
sub relay_transactions
{
	my ($self, $topic) = @_;
	my $worker = $self->relay_status->{pid};
	my $locker = $self->session;

	# the view shows the other window when the worker has heard of both settings
	my $window = $self->value('SELECT window_rows FROM idem.relay_status') - 1;
	$locker->query(q{SELECT pg_advisory_lock(7357, hashtext('relay-read'))});
	$self->set('idem.test_points' => 'relay-read=wait', 'idem.relay_window_rows' => $window);
	wait_until('the worker has the settings', sub { return $self->value('SELECT window_rows FROM idem.relay_status') eq $window });
	$self->emit($topic, payload => '1');

	# A read that takes longer than READ_USEC is followed by another.  So that counts can be compared, each one does.
	my $number = wait_until(
		'the worker has read the row and stands still',
		sub {
			return $self->value(qq{SELECT split_part(virtualtransaction, '/', 2) FROM pg_locks
				WHERE pid = $worker AND locktype = 'advisory' AND waitstart < clock_timestamp() - interval '20 ms'});
		});
	$self->reset('idem.test_points', 'idem.relay_window_rows');
	$locker->quit;
	return $number;
}

# Alters tables of idem while the relay is held, as a superuser can who goes around the event trigger that refuses it.
sub alter
{
	my ($self, $sql, $database) = @_;

	return $self->while_relay_held(sub { return $self->value("SET session_replication_role = replica; $sql", $database) }, $database);
}

sub drop_trigger
{
	my ($self, $name) = @_;

	$self->alter("DROP TRIGGER $name ON idem.outbox");
	return;
}

# Writes rows that the CHECK of the outbox refuses, such as an older version may have taken.  The relay is not held
# during the INSERT, which may take longer than it waits for its Kafka program.
sub write_unchecked
{
	my ($self, $insert) = @_;
	my $check = $self->value(q{SELECT pg_get_constraintdef(oid) FROM pg_constraint WHERE conname = 'outbox_valid' AND conrelid = 'idem.outbox'::regclass});

	$self->alter('ALTER TABLE idem.outbox DROP CONSTRAINT outbox_valid');
	$self->value("SET session_replication_role = replica; $insert");
	$self->alter("ALTER TABLE idem.outbox ADD CONSTRAINT outbox_valid $check NOT VALID");
	$self->value('SELECT idem_relay_sweep()');
	return;
}

# Writes an event; everything but the topic may be left out.
sub emit
{
	my ($self, $topic, %event) = @_;
	my @arguments = ("topic => " . _literal($topic));

	foreach my $name (qw(key event_type payload headers once_key aggregate_type aggregate_id))
	{
		push @arguments, "$name => " . _literal($event{$name})
		  if exists $event{$name} || $name =~ /^(?:key|event_type|payload)$/;
	}
	return $self->value('SELECT outbox_emit(' . join(', ', @arguments) . ')', $event{database});
}

# Waits until no row of the outbox is left unpublished.
sub wait_published
{
	my ($self, $database) = @_;

	wait_until(
		'every row of the outbox is published',
		sub {
			my $left = eval {
				$self->value(
					'SELECT count(*) FROM idem.outbox WHERE published_at IS NULL AND parked_at IS NULL',
					$database);
			} // return (0, $@);
			my $seen = $left eq '0' ? {} : eval { $self->relay_status($database) } // {};
			return ($left eq '0', { %$seen, left => $left });
		});
	return;
}

# Waits until the server takes connections again, after a crash of a process.  Whoever killed
# it names it, since the server may not have noticed yet.
sub wait_up
{
	my ($self, $killed) = @_;

	wait_until(
		'the server takes connections',
		sub {
			return 0 if $killed && kill 0, $killed;
			# a session that was there before may answer for a moment
			return eval { $self->safe_psql('postgres', 'SELECT 1') } // (0, $@);
		});
	return;
}

# Ends the server as a power failure does, as far as a test can: all processes
# stop at one moment, so that none writes out what it still had in memory.
# start() brings the server back.
sub crash
{
	my ($self) = @_;

	my @processes;

	kill 'STOP', $self->_processes;
	@processes = $self->_processes;
	kill 'KILL', @processes;
	$self->{_pid} = undef;
	# Also of the table of processes, or the next postmaster sees this one there.
	wait_until('the processes of the killed server are gone',
		sub { my @left = grep { kill 0, $_ } @processes; return (!@left, "@left") });
	return;
}

# Process ids of the postmaster and its children: whoever works in the data
# folder.
sub _processes
{
	my ($self) = @_;
	my $data = Cwd::realpath($self->data_dir);

	return map { /(\d+)$/ } grep { (readlink("$_/cwd") // '') eq $data } glob '/proc/[0-9]*';
}

sub _literal
{
	my ($text) = @_;

	return 'NULL' unless defined $text;
	return "'" . $text =~ s/'/''/gr . "'";
}

1;
