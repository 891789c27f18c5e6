# Headers, keys and topics far past their limits are refused by a backend with little memory, and no error quotes them
# whole.  In the long form, the largest list of inbox_apply_ordered costs no more for each id than a short one.
#
# long needs: alone
# forms: extension
# release: plain extension:long

use strict;
use warnings FATAL => 'all';

use PostgreSQL::Test::Utils;
use Test::More;

use Idem::Cluster;
use Idem::Process;

my $node = Idem::Cluster->start_new('main', preload => 0, conf => "fsync = off\njit = off\n");
my $long = q{repeat('k', 10000000)};
my $quoted = q{concat('"', repeat('k', 10000000), '";v=1')};

refused(q{outbox_emit('t', 'k', 'e', '1', } . repeated_header(30_000, 8000) . ')', '22023');
refused(q{outbox_emit('t', 'k', 'e', '1', } . repeated_header(60_000, 900) . ')', '22023');
refused(q{idem_complete('p', 'k', 1, 200, ''::text, } . repeated_header(30_000, 80_000) . ')', '54000');
refused("idem_complete('p', 'k', 1, 200, ''::text, jsonb_build_object($_))", '22023')
  foreach q{repeat(':', 100000), ''}, q{repeat('h', 100000), chr(10)};
refused($_, '22023')
  foreach "idem_try_insert('p', $long, sha256(''))", "idem_try_insert('p', $quoted, sha256(''))",
  "idem_try_insert($long, 'k', sha256(''))", "inbox_apply('c', $long)", "outbox_emit($long, 'k', 'e', '1')",
  "outbox_emit('t', $long, 'e', '1')", "outbox_emit('t', 'k', 'e', '1', once_key => $long)";
refused($_, 'P0002') foreach "idem_pause($long)", "idem_resume($long)";

is($node->value(q{SELECT idem_key(repeat(' ', 400) || '"' || repeat('\\\\', 255) || '";v=' || repeat('1', 2000))}),
	'\\' x 255, 'the longest key is read, with blanks, escapes and a parameter');
$node->value(q{SELECT outbox_emit('t', 'k', 'e', '1', } . repeated_header(40, 1000) . ')');
is($node->value('SELECT jsonb_array_length(headers) FROM idem.outbox'), 1000, 'an event has a header 1000 times');

if ($ENV{IDEM_LONG})
{
	cmp_ok(seconds_for_lists(3, 10_000), '<', 2 * seconds_for_lists(60, 500), 'inbox_apply_ordered is linear');
}
$node->stop;
done_testing;

sub repeated_header
{
	my ($name_bytes, $values) = @_;

	return "jsonb_build_object(repeat('h', $name_bytes), array_fill(''::text, '{$values}'))";
}

sub refused
{
	my ($call, $sqlstate) = @_;
	my $session = $node->session;

	system_or_bail('prlimit', '--data=' . 120 * 2**20, '--pid', $session->pid);
	my $answer = $session->try("SELECT $call");
	is($answer->{sqlstate}, $sqlstate, "refused: $call");
	cmp_ok(length $answer->{error}, '<', 3000, 'with a short error');
	return $session->quit;
}

sub seconds_for_lists
{
	my ($lists, $ids) = @_;
	my $session = $node->session;

	$session->query(<<"END") foreach 1 .. $lists;
SELECT cardinality(
	inbox_apply_ordered('c', array_agg(idem_uuid7()::text::bytea), array_agg('t'::text), array_agg('k'::bytea)))
FROM generate_series(1, $ids)
END
	my $seconds = cpu_seconds($session->pid);
	note "$lists lists of $ids ids: $seconds s";
	$session->quit;
	return $seconds;
}
