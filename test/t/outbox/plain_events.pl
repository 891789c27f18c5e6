# Outbox, inbox and hashes of the plain SQL install: random arguments get the extension's answers, and the
# guarantees hold that the extension takes from the server's internals.
#
# forms: both

use strict;
use warnings FATAL => 'all';

use JSON::PP ();
use PostgreSQL::Test::Utils;
use Test::More;

use Idem::Cluster;

my $rounds = $ENV{IDEM_LONG} ? 100_000 : 3000;
my $seed = srand($ENV{IDEM_SEED} // time);
my $json = JSON::PP->new->ascii->canonical;

# Killed processes lose what they have not written, with or without fsync.
my $plain = Idem::Cluster->start_new('plain', plain => 1, conf => "fsync = off\nwal_writer_delay = 10s\n");
my $extension = Idem::Cluster->start_new('extension', preload => 0, conf => "fsync = off\n");

$plain->value(q{CREATE ROLE app; SELECT idem.grant_rights('application', 'app')});
$_->value(<<'END') foreach $plain, $extension;
CREATE FUNCTION answer(query text, argument jsonb) RETURNS text LANGUAGE plpgsql AS $$
DECLARE
	said text;
BEGIN
	EXECUTE 'SELECT ' || query INTO said USING argument;
	RETURN 'taken ' || said;
EXCEPTION WHEN data_exception THEN
	GET STACKED DIAGNOSTICS said = COLUMN_NAME;
	RETURN concat_ws(' ', 'refused', SQLSTATE, said);
END $$;
END

sub one_of
{
	my (@choices) = @_;

	return $choices[ rand @choices ];
}

sub mutated
{
	my (@samples) = @_;
	my $text = one_of(@samples);

	substr $text, rand(1 + length $text), one_of(0, 0, 1, 1, 4),
	  one_of('', '', '', '//', "\x{e9}", "\x{85}", "\x{212a}", "\n", split //, q{aFgZ07-.:/?#[]@%{}<>"' ;_~+\\|})
	  foreach 1 .. rand 4;
	return $text;
}

sub random_header
{
	return one_of(
		[ ce_source => mutated('http://u:p@[::1]:80/a?b#c', '//[1]', 'urn:a%2F', '/a', 'a:', '//', '///', '?', 'a/b:c') ],
		[ ce_time => mutated('2026-11-30T12:00:00Z', '2026-11-30T12:00:00.5-01:00') ],
		[ one_of('content-type', 'Content-Type'), mutated('a/b', 'text/csv; a=b', 'Application/CloudEvents+json') ],
		[ mutated(qw(ce_id CE_a ce_data ce_type ce_subject ce_dataschema ce_ content-type h)), one_of('', 'a/b', undef, 1, []) ]);
}

sub same_answers
{
	my ($what, $query, @arguments) = @_;
	my $sql = sprintf 'SELECT answer($query$%s$query$, a) FROM jsonb_array_elements($data$%s$data$) AS a', $query, $json->encode(\@arguments);
	my ($got, $expected) = map { [ split /\n/, $_->safe_psql('postgres', $sql) ] } $plain, $extension;
	my @wrong = grep { $got->[$_] ne $expected->[$_] } 0 .. $#arguments;

	is(scalar @wrong, 0, "$what: the extension's answers (seed $seed)")
	  or diag(map { $json->encode([ $arguments[$_], $got->[$_], $expected->[$_] ]) . "\n" } splice @wrong, 0, 5);
	foreach my $outcome (qw(taken refused))
	{
		ok(scalar(grep { /^$outcome/ } @$got), "$what: some are $outcome");
	}
	return;
}

same_answers('headers', q{outbox_emit('t', 'k', 'e', '1', $1) IS NOT NULL}, map { [ map { random_header() } 0 .. rand 1.3 ] } 1 .. $rounds);
same_answers('event ids', '(idem.inbox_id($1 ->> 0), idem.inbox_slot(idem.inbox_id($1 ->> 0)))',
	map { mutated('018f0000-0000-7000-8000-00000000000A', '{ffff-ffffffff7000b000000000000001}', '0' x 32, 'None', 'a', 'a' x 255) } 1 .. $rounds);
same_answers('sizes', q{outbox_emit('t', repeat('k', ($1 -> 0)::int), NULL, jsonb_build_array(repeat(chr(1), 2796200))) IS NOT NULL}, [12], [13]);
same_answers('sizes of numbers',
	q{outbox_emit('t', 'k', NULL, (SELECT jsonb_agg(1e131071) FROM generate_series(1, $1::int))) IS NOT NULL}, 100, 110, 127, 129, 200);
same_answers('sizes of keys', q{outbox_emit('t', repeat('k', $1::int), NULL, '1') IS NOT NULL}, 1024, 1025);
same_answers('sizes of headers', q{outbox_emit('t', 'k', NULL, NULL, jsonb_build_object('h', repeat('v', $1::int))) IS NOT NULL}, 65_500 .. 65_540);
same_answers(
	'events',
	q{outbox_emit($1 ->> 1, $1 ->> 2, $1 ->> 3, $1 -> 4 -> 0, $1 -> 5 -> 0, $1 ->> 0, $1 ->> 6, $1 ->> 7, convert_to($1 ->> 8, 'UTF8')) IS NOT NULL},
	map {
		[
			$_, mutated('topic', '..'), (map { one_of(undef, mutated('')) } 1 .. 2),
			one_of([], [undef], [ { b => 1e30, aa => mutated('') } ]),
			one_of([], [ [] ], [ { b => [ 'x', undef ], aa => 'y', c => [] } ], [ [ random_header() ] ]),
			map { one_of(undef, mutated('')) } 1 .. 3
		]
	} 1 .. $rounds / 3);
my $digests = 'SELECT once_key, digest FROM idem.outbox_once ORDER BY 1';
is_deeply([ $plain->rows($digests) ], [ $extension->rows($digests) ], 'once_keys have the same digests');

# The server's own error for bad JSON quotes it.
is($plain->try(q{SELECT idem_hash('{"card": ' || repeat('41', 8) || 'x}')})->{sqlstate}, '22P02', 'a malformed body is refused');
unlike(slurp_file($plain->logfile), qr/41414141/, 'and is not in the log');

# A restore turns row_security off.
my $bad_row = q{INSERT INTO idem.outbox (topic) VALUES ('not valid')};
is($plain->try("SET SESSION AUTHORIZATION idem_owner; $bad_row")->{sqlstate}, '23514', 'the owner cannot add a bad event');
is($plain->try("SET $_ app; SET row_security = off; $bad_row")->{sqlstate}, '23514', "an application cannot restore one (SET $_)")
  foreach 'ROLE', 'SESSION AUTHORIZATION';
$plain->value("SET SESSION AUTHORIZATION idem_owner; SET row_security = off; $bad_row");
is($plain->value(q{SELECT count(*) FROM idem.outbox WHERE topic = 'not valid'}), 1, 'the owner can');

# An id is swept after the snapshot of a consumer.  The first sweep of a leaf finds no row in idem.inbox_swept.
foreach my $level ('REPEATABLE READ', 'SERIALIZABLE', 'READ COMMITTED')
{
	$plain->value('TRUNCATE idem.inbox_swept');
	foreach my $sweep ('first', 'second')
	{
		my $name = "$level, $sweep sweep";
		my $apply = sprintf q{SELECT inbox_apply('%s', '%012x70008000000000000001')}, $name, (time - 50 * 86_400) * 1000;
		my $consumer = $plain->session;

		$plain->value("$apply; UPDATE idem.inbox SET applied_at = applied_at - interval '50 days'");
		$consumer->query("BEGIN ISOLATION LEVEL $level; SELECT 1");
		$plain->value('CALL idem_sweep()');
		is($consumer->try($apply)->{sqlstate}, $level eq 'READ COMMITTED' ? 'ID006' : '40001', "$name: the event is refused");
		$consumer->query("COMMIT; BEGIN ISOLATION LEVEL $level");
		is($consumer->try($apply)->{sqlstate}, 'ID006', "$name: a retry learns that it is too old");
		$consumer->quit;
		is($plain->value("SELECT count(*) FROM idem.inbox WHERE consumer = '$name'"), 0, "$name: it was not applied again");
	}
}

# An event that a reader has seen survives a crash, though its session commits asynchronously.
my %writes = (
	emitted => q{SELECT outbox_emit('emitted', 'k', 'e', '1')},
	inserted => q{INSERT INTO idem.outbox (topic) VALUES ('inserted')},
	late => q{BEGIN; SELECT outbox_emit('late', 'k', 'e', '1'); SET LOCAL synchronous_commit = off; COMMIT},
	copied => qq{COPY idem.outbox (topic) FROM STDIN;\ncopied\n\\.\n});
foreach my $topic (sort keys %writes)
{
	my $count = "SELECT count(*) FROM idem.outbox WHERE topic = '$topic'";

	$plain->value('CHECKPOINT');
	like($plain->safe_psql('postgres', "SET ROLE app; SET synchronous_commit = off; $writes{$topic}; SHOW synchronous_commit"),
		qr/^off$/m, "$topic: the session keeps its setting");
	is($plain->value($count), 1, "$topic: a reader sees the event");
	$plain->crash;
	$plain->start;
	is($plain->value($count), 1, "$topic: it survives a crash");
}

$_->stop foreach $plain, $extension;
done_testing;
