# The releases in test/releases, and what has to hold for their database "shop" before and after an upgrade.

package Idem::Release;

use strict;
use warnings FATAL => 'all';

use Carp qw(croak);
use Exporter qw(import);
use IPC::Run ();
use List::Util qw(uniq);
use PostgreSQL::Test::Utils;
use Test::More;
use version ();

use Idem::Consumer;
use Idem::Readme;
use Idem::Wait;

our @EXPORT_OK = qw(releases last_release plain_releases sample_of is_before is_below_floor lacks_source release_source
  plain_file install_release install_sql update_sql set_version_sql offer_file dump_of differences opens_ok rows_ok
  events_ok upgrade_ok);

my $folder = 'test/releases';
my @offered;

# As text, 0.10.0 would come before 0.9.0.
sub is_before
{
	my ($version, $other) = @_;

	return version->parse($version) < version->parse($other);
}

sub _todays_version { return (slurp_file('idem.control') =~ /^default_version = '(.*)'/m)[0] }

# The recorded releases, oldest first.  It dies unless they are those of the Makefile, so that no test walks fewer
# than it should.  Today's version joins that list only when the next one is begun.
sub releases
{
	my @recorded = sort { version->parse($a) <=> version->parse($b) }
	  map { m{([^/]+)/commit$} } glob "$folder/*/commit";
	my ($listed) = slurp_file('Makefile') =~ /^RELEASES = (.*)/m;
	my $today = _todays_version();

	croak "$folder has @recorded, but the Makefile has $listed"
	  if join(' ', grep { $_ ne $today } @recorded) ne $listed;
	return @recorded;
}

sub last_release { return (releases())[-1] }

sub plain_releases
{
	return grep { !is_before($_, '0.3.0') } releases();
}

# Whether today's library and idem-relay refuse the SQL of a release.
sub is_below_floor
{
	my ($version) = @_;
	my ($floor) = slurp_file('src/common/idem_figures.h') =~ /IDEM_OLDEST_SQL\s+"(.*)"/;

	return is_before($version, $floor);
}

# The releases that get the slow checks.  The long form has all; CI has the oldest, one in the middle and the last.
sub sample_of
{
	my @releases = @_;

	return $ENV{IDEM_LONG} ? @releases : ($releases[0], '0.6.0', $releases[-1]);
}

sub _archive
{
	my ($version) = @_;

	return "$ENV{IDEM_RELEASES}/" . slurp_file("$folder/$version/commit") =~ s/\n//r . '.tar';
}

# Whether a case that needs a release's source is to be skipped.  In CI it never is, so there it fails.
sub lacks_source
{
	my ($version) = @_;

	return !-e _archive($version) && !$ENV{CI};
}

# A new folder with the source of a release.  test/run takes it from the git history; a tree without one skips the test.
sub release_source
{
	my ($version) = @_;
	my $source = PostgreSQL::Test::Utils::tempdir();

	plan skip_all => "the git history lacks release $version" if lacks_source($version);
	system_or_bail('tar', '-xf', _archive($version), '-C', $source);
	return $source;
}

# The text of a file that a release's Makefile builds.
sub _built
{
	my ($version, $file) = @_;
	my $source = release_source($version);

	system_or_bail('make', '-s', '-C', $source, $file);
	return slurp_file("$source/$file");
}

sub plain_file { my ($version) = @_; return _built($version, 'idem-plain.sql') }

# Installs the SQL of a release, as today's library finds it after the restart of an upgrade.
sub install_release
{
	my ($node, $version, $database) = @_;

	return $node->value('BEGIN; ' . install_sql($node, $version) . ' COMMIT', $database);
}

# The statements that do so, by the release's own script unless one is given.  The library lacks some symbols of 0.1.0,
# which CREATE FUNCTION would refuse, so those are replaced.
sub install_sql
{
	my ($node, $version, $script) = @_;

	$script //= _built($version, "sql/idem--$version.sql");
	$script =~ s/'MODULE_PATHNAME', '\Kidem_(?:sweep|hash_key_\w+)'/idem_uuid7'/g if $version eq '0.1.0';
	my $name = _offer_script($node, 'idem--', $script);
	return "CREATE EXTENSION idem VERSION '$name'; " . set_version_sql($version);
}

# The statements that update the extension from one release to another, by that one's script unless one is given.
sub update_sql
{
	my ($node, $from, $version, $script) = @_;
	my $name = _offer_script($node, "idem--$from--", $script // _built($version, "sql/idem--$from--$version.sql"));

	return "ALTER EXTENSION idem UPDATE TO '$name'; " . set_version_sql($version);
}

sub set_version_sql
{
	my ($version) = @_;

	return "UPDATE pg_extension SET extversion = '$version' WHERE extname = 'idem';";
}

# Tests share the staged server, so each script gets a version of its own, which this returns.
sub _offer_script
{
	my ($node, $prefix, $script) = @_;
	my $name = "99.$$." . @offered;

	# The library lacks two symbols of the SQL up to 0.15.0, so the functions get them only after they are created.
	$script .= <<'END' if $script =~ s/'MODULE_PATHNAME', '\Kidem_(?:pause|resume)'/idem_uuid7'/g;

UPDATE pg_catalog.pg_proc SET prosrc = proname WHERE proname IN ('idem_pause', 'idem_resume') AND prosrc = 'idem_uuid7';
END
	offer_file($node, "$prefix$name.sql", $script);
	return $name;
}

# A script has to be beside idem.control, which is in the last folder of extension_control_path if a test has set that.
sub _share_folder
{
	my ($node) = @_;
	my ($added) = $node->value(q{SELECT current_setting('extension_control_path', true)}) =~ m{:(/[^:]*)$};

	return $added // $node->value(q{SELECT setting FROM pg_config WHERE name = 'SHAREDIR'});
}

# Puts a file among those of the server's extensions, until the test ends, and returns its path.
sub offer_file
{
	my ($node, $name, $content) = @_;

	push @offered, _share_folder($node) . "/extension/$name";
	append_to_file($offered[-1], $content);
	return $offered[-1];
}

END { unlink @offered }

sub dump_of
{
	my ($node) = @_;

	IPC::Run::run([ 'pg_dump', $node->connstr('shop') ], '>', \my $dump) or croak 'pg_dump failed';
	return $dump;
}

# Lines that only one of two texts has.
sub differences
{
	my ($updated, $new) = @_;
	my %more;

	$more{$_}++ foreach split /\n/, $updated;
	$more{$_}-- foreach split /\n/, $new;
	my @lines = map { ($more{$_} > 0 ? 'after the update: ' : 'when new: ') . $_ } sort grep { $more{$_} } keys %more;
	return @lines || $updated eq $new ? join "\n", @lines : 'the same lines in another order';
}

# Today's functions find what rows.sql has stored.
sub opens_ok
{
	my ($node, $when) = @_;

	$node->psql('shop', slurp_file("$folder/opens.sql"), stdout => \my $output, stderr => \my $errors);
	return is($errors, '', "$when: today's functions find what was stored");
}

# Every row of a dump is in the database.  The columns that the relay writes are not compared.
sub rows_ok
{
	my ($node, $dump, $when) = @_;
	my @copies = $dump =~ /^COPY (idem\.(?!installation)\w+) \(([^\n]*)\) FROM stdin;\n(?!\\\.)(.*?)^\\\.$/msg;

	croak 'the dump has no rows' unless @copies;
	while (my ($table, $columns, $rows) = splice @copies, 0, 3)
	{
		$columns =~ s/, published_at.*// if $table =~ /outbox_\d/;
		my $last = $columns =~ tr/,//;
		my %stored = map { $_ => 1 } split /\n/, $node->value("SET timezone = UTC; COPY $table ($columns) TO STDOUT", 'shop');
		is_deeply([ grep { !$stored{ join "\t", (split /\t/, $_, -1)[ 0 .. $last ] } } split /\n/, $rows ], [], "$when: $table has every row");
	}
	return;
}

# The events that waited in a dump, and no others, follow the first $skip records of the topic.
sub events_ok
{
	my ($node, $kafka, $dump, $skip, $when) = @_;
	my @waiting = map { [ split /\t/ ] } $dump =~ /^(\d+\t.*\twaiting.*)$/mg;

	croak 'no event waits in the dump' unless @waiting;
	# an event's own ce_id replaces its id
	$_->[1] = 'mine' foreach grep { $_->[6] eq 'waiting.own_id' } @waiting;
	wait_until('no event of the topic waits',
		sub { return $node->value(q{SELECT count(*) FROM idem.outbox WHERE topic = 't' AND published_at IS NULL AND parked_at IS NULL}, 'shop') eq '0' });
	my @records = read_topic($kafka, 't');
	is_deeply(
		[ sort(uniq(map { join ' ', event_ids($_), $_->{key} // '\N', $_->{value} } @records[ $skip .. $#records ])) ],
		[ sort map { join ' ', @$_[ 1, 3 ], $_->[7] ne '\N' ? $_->[7] : pack 'H*', substr $_->[8], 3 } @waiting ],
		"$when: Kafka has the events that waited");
	return;
}

# Below the floor, each function that the library has says what to run, and the worker has sent nothing.
sub _asks_for_update
{
	my ($node, $kafka, $version, $skip) = @_;
	my $hint = qr/HINT:  Run ALTER EXTENSION idem UPDATE/;
	my @statements = (
		q{SELECT outbox_emit('t', 'k', 'e', '{}')},
		q{INSERT INTO idem.outbox (topic, payload) VALUES ('t', '{}')},
		q{SELECT inbox_apply('c', gen_random_uuid())},
		q{SELECT idem_try_insert('p', 'k', sha256(''))},
		q{SELECT idem_complete('p', 'running', 1, 201, '')},
		q{SELECT idem_claim_stale('stale')},
		'TABLE idem.relay_status',
		$version eq '0.1.0' ? () : 'CALL idem_sweep()');

	like($node->try($_, 'shop')->{error}, qr/55000.*$hint/s, "$version, before the update: $_") foreach @statements;
	if (is_before($version, '0.16.0'))
	{
		is($node->try("SELECT $_()", 'shop')->{sqlstate}, '42883', "$version, before the update: $_ is refused")
		  foreach qw(idem_pause idem_resume);
	}
	wait_until('the worker has asked for the update since the last start', sub {
		my $log = slurp_file($node->logfile) =~ s/.*LOG:  starting PostgreSQL//sr;

		return $log =~ /WARNING:  .*events wait, since the SQL of idem is older.*\n.*$hint/;
	});
	wait_until('the worker has ended', sub {
		return !$node->value(q{SELECT 1 FROM pg_stat_activity WHERE (backend_type, datname) = ('idem relay', 'shop')});
	});
	return is(scalar(() = read_topic($kafka, 't')), $skip, "$version, before the update: nothing is published");
}

# Updates a database of a release, with the rows of $dump, on a server that has just started with today's library.
# The topic had $skip records before that.
sub upgrade_ok
{
	my ($node, $kafka, $version, $dump, $skip) = @_;
	my $for_ever = 'SELECT ' . join ', ', map { "current_setting('idem.${_}_retention') = '-1'" } qw(event inbox);

	if (is_below_floor($version))
	{
		_asks_for_update($node, $kafka, $version, $skip);
	}
	elsif ($version ne _todays_version())
	{
		events_ok($node, $kafka, $dump, $skip, "$version, before the update");
		opens_ok($node, "$version, before the update");
		wait_until('the status says that an update is due', sub {
			my $hint = $node->relay_status('shop')->{hint};

			return (scalar $hint =~ /has idem \Q$version\E .* run ALTER EXTENSION idem UPDATE/, $hint);
		});
	}
	$node->safe_psql('shop', (blocks('The extension', 'sql'))[0]);
	$node->leave('shop');
	is($node->value($for_ever, 'shop'), $version eq '0.1.0' ? 't|t' : 'f|f',
		"$version: rows are kept as long as before");
	rows_ok($node, $dump, "$version, in place");
	opens_ok($node, "$version, in place");
	return events_ok($node, $kafka, $dump, $skip, "$version, in place");
}

1;
