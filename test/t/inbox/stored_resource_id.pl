# Dead letters that 0.10.0 has stored under PHP's "Resource id #N", which is no valid id now, can still be settled.
#
# forms: extension plain

use strict;
use warnings FATAL => 'all';

use PostgreSQL::Test::Utils;
use Test::More;

use Idem::Cluster;
use Idem::Release qw(plain_file);

my $released = plain_file('0.10.0');
my $node = Idem::Cluster->start_new('main', preload => 0, conf => "fsync = off\n");

sub settles
{
	my ($database, $name) = @_;
	my $letter = q{FROM idem.open_letters WHERE kafka_offset};

	is($node->value('SELECT value FROM idem.open_letters ORDER BY 1', $database), "33\n34", "$name: they are listed");
	is($node->try(q{SELECT inbox_discard('c', 'Resource id #33', reason => 'r')}, $database)->{sqlstate},
		'22023', "$name: the text is refused");
	$node->value(<<"END", $database);
SELECT inbox_discard(consumer, event_id, reason => 'r') $letter = 33;
SELECT inbox_requeue(consumer, event_id) $letter = 34;
SELECT inbox_apply('c', event_id) FROM inbox_take_from('c', NULL);
END
	return is($node->value('SELECT state FROM idem.dead_letter ORDER BY kafka_offset', $database),
		"discarded\napplied", "$name: each is settled by its UUID");
}

$node->value('CREATE DATABASE old');
$node->safe_psql('old', $released . <<'END');
SELECT inbox_fail('c', 't', 0, n, 'e', ('Resource id #' || n)::bytea, value => n::text::bytea, max_attempts => 1)
FROM generate_series(33, 34) AS n;
END
my ($dump) = run_command([ qw(pg_dump --data-only --table idem.dead_letter), $node->connstr('old') ]);
$node->safe_psql('postgres', $dump);
settles('postgres', 'restored');
if ($node->{plain})
{
	$node->safe_psql('old', $node->plain_sql);
	settles('old', 'updated');
}

done_testing();
