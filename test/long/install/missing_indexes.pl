# A dropped index blocks no update, and the manual's steps bring each one back when they are pasted.
#
# forms: extension plain

use strict;
use warnings FATAL => 'all';

use Test::More;

use Idem::Cluster;
use Idem::Readme;
use Idem::Release qw(releases plain_file install_release);
use Idem::Terminal;

my $STEPS = 'Rebuild a missing index';
my $INDEXES = q{FROM pg_class JOIN pg_index ON indexrelid = oid
	WHERE relnamespace = 'idem'::regnamespace AND NOT indisunique};
my $DEFINITIONS =
  "SELECT pg_get_indexdef(oid), indisvalid, obj_description(oid) $INDEXES AND NOT relispartition ORDER BY 1";

my $release = (releases())[-1];
my $released_file = $ENV{IDEM_PLAIN} && plain_file($release);
my $node = Idem::Cluster->start_new('main', databases => '', conf => "fsync = off\n");
my $as_owner = $node->{plain} ? 'SET ROLE idem_owner;' : '';
my $update = $node->{plain} ? $as_owner . $node->plain_sql : 'ALTER EXTENSION idem UPDATE';
my @all = split /\n/, $node->value("SELECT oid::regclass::text $INDEXES AND NOT relispartition ORDER BY 1");
my ($lift_guard, $list, $build, $drop_invalid, $attach, $check) = blocks($STEPS, 'sql');

sub new_database_without_indexes
{
	my ($name) = @_;

	$node->value("CREATE DATABASE $name" . ($node->{plain} ? ' OWNER idem_owner' : ''));
	$node->{plain} ? $node->safe_psql($name, $as_owner . $released_file) : install_release($node, $release, $name);
	$node->safe_psql($name, q{INSERT INTO idem.outbox (topic, payload, parked_at) VALUES ('t', '1', now())});
	return $node->safe_psql($name, 'DROP INDEX ' . join ', ', @all);
}

# Returns the indexes that it warns of.
sub update
{
	my ($database) = @_;
	my ($status, undef, $said) = $node->psql($database, $update);

	is($status, 0, "$database: the update passes") or diag substr $said, 0, 500;
	return [ sort $said =~ /WARNING:  the index (\S+) is missing\nHINT:  See "$STEPS"/g ];
}

new_database_without_indexes('updated');
is_deeply(update('updated'), [ sort grep { !/dead_letter_(?:key|requeued)/ } @all ],
	'it names each that it does not build');
like($node->try('TABLE idem.metrics', 'updated')->{error}, qr/55000: .* is missing.*\nHINT:  See "$STEPS"/,
	'the error of the metrics names the steps too')
  unless $node->{plain};

new_database_without_indexes('repaired');
my $psql = Idem::Terminal->psql($node->connstr('repaired'));
$psql->paste($as_owner || $lift_guard);
is_deeply([ sort map { "idem.$_" } split ' ', $psql->paste($list) ], [ sort @all ], 'the steps know each index');

# A writer makes the builds on two tables fail, and leave invalid indexes.
$node->value('BEGIN; LOCK idem.outbox_07, idem.resolution IN ROW EXCLUSIVE MODE', 'repaired');
like($psql->paste($build =~ s/lock_timeout = 0/lock_timeout = 1/r), qr/lock timeout/, 'some builds fail');
$node->value('COMMIT', 'repaired');

$psql->hang_up;
$psql = Idem::Terminal->psql($node->connstr('repaired'));
$psql->paste($as_owner || $lift_guard);
like($psql->paste($list), qr/^resolution_record$/m, 'a new session lists an index whose build was cut off');
is($psql->paste($build) =~ s/^NOTICE: .*\n//mgr, '', 'and its builds pass over the invalid ones');
is(join('', map { $psql->paste($_) } $drop_invalid, $build, $drop_invalid) =~ s/^NOTICE: .*\n//mgr, '',
	'the second try has no error');

my $files = "SELECT array_agg(relfilenode ORDER BY relfilenode) $INDEXES AND relkind = 'i'";
my $built = $node->value($files, 'repaired');
is($psql->paste($attach) . $psql->paste($check), "0\n", 'none is missing any more');
is($node->value($files, 'repaired'), $built, 'the step that blocks writers has built nothing');
$psql->hang_up;

is_deeply(update('repaired'), [], 'it warns of none');
is($node->value($DEFINITIONS, 'repaired'), $node->value($DEFINITIONS), 'the indexes are those of a new install');
is($node->value(q{SELECT value FROM idem.metrics WHERE name = 'idem_outbox_parked_rows'}, 'repaired'), 1,
	'the metrics find the parked event');

$node->stop;
done_testing;
