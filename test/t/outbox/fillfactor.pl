# The manual's statement for a smaller outbox nearly halves it, blocks no writer, and survives an update and a sweep.
#
# forms: extension
# release: plain

use strict;
use warnings FATAL => 'all';

use Test::More;

use Idem::Cluster;
use Idem::Readme;
use Idem::Release qw(releases plain_file install_release);

my $node = Idem::Cluster->start_new('main', extension => 0, databases => '', conf => "fsync = off\n");
my $release = (releases())[-1];
my $listing = listing_of('docs/internals/storage.md', 'A smaller outbox', 'sql');
my $leaves = q{pg_partition_tree('idem.outbox') JOIN pg_class ON oid = relid WHERE isleaf};
my $options = "SELECT reloptions, count(*) FROM $leaves GROUP BY 1";

sub as_owner
{
	my ($sql) = @_;

	return $node->safe_psql('postgres', ($node->{plain} ? "SET SESSION AUTHORIZATION idem_owner;\n" : '') . $sql);
}

# With the indexes.
sub growth_by_events
{
	my $size = "SELECT sum(pg_total_relation_size(relid)) FROM $leaves";
	my $before = as_owner($size);

	as_owner(q{SELECT outbox_emit('t', 'k', 'e', to_jsonb(repeat('x', 400))) FROM generate_series(1, 2000)});
	return as_owner($size) - $before;
}

if ($node->{plain})
{
	$node->value('ALTER DATABASE postgres OWNER TO idem_owner');
	as_owner(plain_file($release));
}
else
{
	install_release($node, $release, 'postgres');
}
my $default_options = as_owner($options);
my $default_growth = growth_by_events();

my $writer = $node->session;
$writer->query(q{BEGIN; SELECT outbox_emit('t', 'k', 'e', '{}')});
as_owner("SET lock_timeout = '1 min'; $listing");
$writer->query('ROLLBACK');
$writer->quit;
is(as_owner($options), '{fillfactor=85}|64', 'the statement changes each leaf, beside an open writer');

as_owner($node->{plain} ? $node->plain_sql : 'ALTER EXTENSION idem UPDATE');
is(as_owner($options), '{fillfactor=85}|64', "an update from $release keeps the setting");

$node->value(<<'END');
WITH today AS (DELETE FROM idem.outbox RETURNING *)
INSERT INTO idem.outbox (topic, payload, slot, created_at, published_at)
SELECT topic, payload, (slot + 54) % 64, now() - interval '10 days', now() - interval '10 days' FROM today;
VACUUM idem.outbox
END
as_owner('CALL idem_sweep()');
is(as_owner("SELECT sum(pg_relation_size(relid)) FROM $leaves"), 0, 'a sweep truncates an expired leaf');
is(as_owner($options), '{fillfactor=85}|64', 'and keeps the setting');

$node->value('TRUNCATE idem.outbox');    # or the events would fill the indexes' free pages
my $share = growth_by_events() / $default_growth;
cmp_ok($share, '<', 0.62, sprintf 'events take %.2f of the space', $share);

as_owner($listing =~ s/85/46/r);
is(as_owner($options), $default_options, '46 restores the default');

$node->stop;
done_testing;
