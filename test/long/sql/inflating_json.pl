# JSON that takes far more memory than its size suggests: many small values, and numbers with huge exponents.  Each
# limit is tried just below and just above, and far above in a backend with little memory.
#
# needs: psycopg
# forms: extension plain

use strict;
use warnings FATAL => 'all';

use JSON::PP ();
use PostgreSQL::Test::Utils;
use Test::More;

use Idem::Cluster;

my $most = 2_000_000;
my $node = Idem::Cluster->start_new('main', preload => 0, conf => "fsync = off\njit = off\n");

# Runs statements in a backend with that many megabytes.
sub within
{
	my ($megabytes, $sql) = @_;
	my $session = $node->session;

	system_or_bail('prlimit', '--data=' . $megabytes * 2**20, '--pid', $session->pid);
	my $answer = $session->try($sql);
	$session->quit;
	return $answer->{sqlstate} ? $answer->{error} : $answer->{output};
}

#
# Counting names and values
#

sub random_value
{
	my ($depth) = @_;
	my @characters = (split(//, '\\\\\\""",:[]{}a'), "\x{e9}", "\x{1f600}");
	my $kind = int rand($depth < 3 ? 4 : 2);

	return (int rand 100, 1) if $kind == 0;
	return (join('', map { $characters[ rand @characters ] } 1 .. rand 8), 1) if $kind == 1;
	my @members = map { [ random_value($depth + 1) ] } 0 .. rand 3;
	my $count = 1;
	$count += $_->[1] foreach @members;
	return ([ map { $_->[0] } @members ], $count) if $kind == 2;
	return ({ map { ("$_:\"\\" => $members[$_][0]) } 0 .. $#members }, $count + @members);
}

# Blanks move the end of the first slice to each byte of the document in turn.
srand($ENV{IDEM_SEED} // 1);
foreach (1 .. ($ENV{IDEM_LONG} ? 200 : 8))
{
	my @values = map { [ random_value(2) ] } 1 .. 2;
	my $text = JSON::PP->new->utf8->canonical->encode([ map { $_->[0] } @values ]);
	my $bytes = sprintf q{'\x%s'::bytea}, unpack 'H*', $text;

	is($node->value(<<"END"), 1 + $values[0][1] + $values[1][1], "the names and values of $bytes");
SELECT DISTINCT idem.count_json_values(repeat(' ', 262144 - n)::bytea || $bytes, $most)
FROM generate_series(0, length($bytes)) AS n
END
}
is($node->value(q{SELECT idem.count_json_values(('["' || repeat(',', 3000000) || '",1]')::bytea, 10)}), 3,
	'a string may span many slices');
cmp_ok($node->value(q{SELECT idem.count_json_values(repeat(',', 3000000)::bytea, 10)}), '<', 1_000_000,
	'the count stops at the limit');

# An object with that many names and values, most of them zeros in a list.
sub document
{
	my ($count, $name) = @_;

	$name //= 'note';
	return qq{convert_to('{"list":[' || repeat('0,', $count - 6) || '0],"$name":"secret"}', 'UTF8')};
}

#
# The hash
#

my $below = 'SELECT idem_hash(' . document($most) . ') = sha256(' . document($most) . ')';
my $nested = q{convert_to('[' || repeat('[[[[[[[[0]]]]]]]],', 11200000) || '0]', 'UTF8')};
is(within(600, $below), 't', 'a body at the limit is hashed');
if ($ENV{IDEM_PLAIN})
{
	my $above = document($most + 1);
	my $too_many = qr/54000: .*two million.*\nHINT: .*mode "raw"/;

	$node->value(q{SELECT idem.hash_key_add('k')});
	like(within(100, "SELECT $_"), $too_many, "one more value is refused: $_")
	  foreach "idem_hash($above)", "idem_hash(convert_from($above, 'UTF8'), 'jcs')", "idem_canonical($above)",
	  "idem_request_hash('POST', '/', $above)", "idem_request_hash('POST', '/', $above, exclude => '{/list}')",
	  "idem_request_hmac('k', 'POST', '/', $above)";
	is(within(100, "SELECT idem_hash($above, 'raw') = sha256($above)"), 't', 'mode raw takes it');

	# It is stored, since the statement that makes it would take more memory than the refusal.
	$node->value("CREATE TABLE huge AS SELECT $nested AS body");
	like(within(1000, "SELECT $_ FROM huge"), $too_many, "200 MB are refused within 1 GB: $_")
	  foreach 'idem_hash(body)', q{idem_request_hash('POST', '/', body)};

	# The planner copies a parameter for each statement that gets it.
	my (undef, $err) = run_command([ 'python3', '-c', <<'END', $node->connstr('postgres') ]);
import resource, sys, psycopg
db = psycopg.connect(sys.argv[1])
resource.prlimit(db.info.backend_pid, resource.RLIMIT_DATA, (200_000_000, 200_000_000))
db.execute('SELECT idem_hash(%s)', [b'[' + b'0,' * 20_000_000 + b'0]'])
END
	like($err, qr/ProgramLimitExceeded: .*two million/, 'a parameter is refused within five times its size');
}
else
{
	my $objects = q{SELECT length(idem_request_hash('POST', '/', '[' || repeat('{},', %d) || '0]', exclude => '{/a}'))};
	my $lower_limit = q{SET idem.max_input_bytes = '32MB';};

	is(within(100, 'SELECT length(idem_hash(' . document($most + 1) . '))'), 32, 'the extension hashes more');
	is(within(170, $lower_limit . sprintf $objects, 165_000), 32, 'empty objects at the limit take four times its size');
	like(within(100, $lower_limit . sprintf $objects, 166_000), qr/54000: .*too large/, 'more of them are refused');
	like(within(100, sprintf $objects, 3_100_000), qr/54000: .*too large/, 'also under the default limit');
}

#
# A mask
#

my $event = q{'019b5a41-03c2-7d5e-8b17-6f2a9c4e70d3'};
my $stored = 'CASE WHEN value IS NULL THEN $$left out$$ ELSE encode(substr(value, length(value) - 11), $$escape$$) END';

sub fail_message
{
	my ($value) = @_;

	return "SELECT FROM inbox_fail('c', 't', 0, 1, 'E: x', $event, 'k', $value, max_attempts => 1, mask => '{card}')";
}

foreach my $case (
	[ 'at the limit, a name is masked', 600, document($most, 'card'), 'card":"***"}|t' ],
	[ 'above it, the value is left out', 100, document($most + 1, 'card'), 'left out|t' ],
	[ 'also if an escape could spell the name', 100, document($most + 1, 'c\\u0061rd'), 'left out|t' ],
	[ 'or if it is not JSON', 100, document($most + 1) . q{ || 'x'}, 'left out|t' ],
	[ 'any other value is kept', 100, document($most + 1), 'e":"secret"}|f' ],
	[ 'also far above the limit', 400, document(5 * $most), 'e":"secret"}|f' ])
{
	my ($name, $megabytes, $value, $wanted) = @$case;

	is(within($megabytes, 'BEGIN; ' . fail_message($value) . "; SELECT $stored, masked FROM idem.dead_letter; ROLLBACK"),
		$wanted, $name);
}

# The reference states this bound.  Empty objects take the most memory.
if ($ENV{IDEM_LONG})
{
	my $objects = q{convert_to('[' || repeat('{},', 999998) || '"card"]', 'UTF8')};

	is(within(700, 'BEGIN; ' . fail_message($objects) . '; SELECT count(*) FROM idem.dead_letter; ROLLBACK'),
		1, 'a mask stays within 700 MB');
	is(within(700, "SELECT idem_hash($objects) = sha256($objects)"), 't', 'and so does a hash');
}

$node->value(fail_message(q{'{}'}));
my $hold = q{SELECT FROM inbox_hold('c', 't', 0, 2, 'second', 'k', %s, mask => '{card}')};
like(within(400, sprintf $hold, document(5 * $most, 'card')), qr/ID008/, 'a value that is left out is not held');
is(within(400, sprintf "$hold; SELECT $stored FROM idem.dead_letter WHERE held", document(5 * $most)),
	'e":"secret"}', 'any other is');

#
# Exponents
#

# Each number has 131,072 digits, and the limit is 128 times that.
sub numbers
{
	my ($count, $number) = @_;

	return sprintf q{('{"n": [' || repeat('%s,', %d) || '0]}')::jsonb}, $number // '1e131071', $count;
}

my $claim = q{idem_try_insert('p', 'k', sha256(''))};
my $unknown = <<'END';
SELECT FROM idem_try_insert('p', 'k', sha256(''), call_timeout => '1 h') AS c, idem_mark_unknown('p', 'k', c.attempt);
UPDATE idem.idempotency SET call_started_at = now() - interval '2 d', call_deadline = now() - interval '1 d';
END
my %takes = (
	context => q{SELECT outcome FROM idem_try_insert('p', 'k', sha256(''), context => %s)},
	'scheduled context' => q{SELECT count(*) FROM idem_schedule('p', 'k', 'refund', %s)},
	response => "SELECT (idem_complete('p', 'k', attempt, 201, %s)).status FROM $claim",
	"operator's response" => "$unknown SELECT status FROM idem_resolve('p', 'k', 'completed', '{}', 201, %s)",
	headers => "SELECT (idem_complete('p', 'k', attempt, 201, ''::text, %s)).status FROM $claim");
my $inflated = qr/54000: .*\nDETAIL: .*16 million digits.*\nHINT: .*range/;

foreach my $argument (sort keys %takes)
{
	my $sql = "BEGIN; $takes{$argument}; ROLLBACK";

	like(within(300, sprintf $sql, numbers(128)), $argument eq 'headers' ? qr/22023/ : qr/\A(?:STARTED|1|201)\z/,
		"$argument: 128 huge numbers are within the limit");
	like(within(100, sprintf $sql, $_), $inflated, "$argument: refused: $_")
	  foreach numbers(129), numbers(1800), numbers(30_000), numbers(1100, '1e-16383');
}

$node->value('CREATE TABLE compressed AS SELECT ' . numbers(3000) . ' AS body');
cmp_ok($node->value('SELECT pg_column_size(body) FROM compressed'), '<', 1677, 'such numbers compress well');
like(within(100, sprintf $takes{$_}, '(TABLE compressed)'), $inflated, "$_: refused from a table")
  foreach qw(context response);
is(within(300, 'BEGIN; ' . sprintf($takes{context}, numbers(150, '9' x 131_072)) . '; ROLLBACK'), 'STARTED',
	'digits that are written out have no such limit');
is(within(600, 'BEGIN; ' . sprintf($takes{context}, numbers(1_300_000, 7)) . '; ROLLBACK'), 'STARTED',
	'nor have very many small numbers, which are counted in linear time');
is(within(100, 'SELECT length(idem_request_hash($$POST$$, $$/$$, ' . numbers(200) . q{, exclude => '{/a}'))}), 32,
	'nor has a hash');

$node->value(q{SELECT FROM idem_schedule('p', 'old', 'refund'); UPDATE idem.idempotency SET context = } . numbers(200));
is(within(100, q{SELECT jsonb_array_length(context -> 'n') FROM idem_claim_stale('refund')}), 201,
	'a stored context is not checked');

#
# Headers of a dead letter
#

# At a cost that is quadratic, this would take an hour.
$node->value(<<'END');
SELECT FROM inbox_fail('many', 't', 0, 1, 'E: x', max_attempts => 1,
	headers => '{ce_type,first,ce_type,placed}'::bytea[]
		|| ARRAY(SELECT unnest('{h,ce_type}'::bytea[]) FROM generate_series(1, 700000)))
END
is($node->value(q{SELECT event_type FROM idem.open_letters WHERE consumer = 'many'}), 'placed',
	'the type of a dead letter is found among very many headers');

$node->stop;
done_testing;
