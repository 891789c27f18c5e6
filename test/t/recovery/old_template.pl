# A clone is paused even if its template's event, call or inbox id is three billion transactions old.
#
# forms: extension

use strict;
use warnings FATAL => 'all';

use PostgreSQL::Test::Utils;
use Test::More;

use Idem::Cluster;
use Idem::Mock;
use Idem::Wait;

# It begins a page of pg_xact, which the server then creates.
my $MUCH_LATER = 0xB300_0000;
my %inherited = (
	event => q{outbox_emit('t', 'k', 'e', '{}')},
	call => q{idem_schedule('p', 'k', 'sms')},
	id => q{inbox_apply('c', 'e')});

my $node = Idem::Cluster->start_new('main', extension => 0, kafka => Idem::Mock->new('t', 1),
	databases => 'clone_event,clone_call,clone_id', conf => "fsync = off\n");
foreach my $kind (sort keys %inherited)
{
	$node->value("CREATE DATABASE template_$kind");
	$node->safe_psql("template_$kind", "CREATE EXTENSION idem; SELECT $inherited{$kind}");
}
$node->command_ok([qw(vacuumdb --all --freeze --quiet)], 'all rows are frozen');
$node->stop;
system_or_bail('pg_resetwal', '-x', $MUCH_LATER, '-u', $MUCH_LATER, $node->data_dir);
$node->start;

foreach my $kind (sort keys %inherited)
{
	$node->value("CREATE DATABASE clone_$kind TEMPLATE template_$kind");
	wait_until('the relay has paused or adopted the clone', sub { return $node->value(<<'SQL', "clone_$kind") });
SELECT (SELECT count(*) FROM idem.paused) + count(*)
FROM idem.installation JOIN pg_database ON oid = database WHERE datname = current_database()
SQL
	is($node->value('SELECT state, idem_copy_reason(), inbox_copy_reason() FROM idem.relay_status', "clone_$kind"),
		'paused|clone|clone', "with an old $kind, the relay, the calls and the consumers are paused");
}

$node->stop;
done_testing;
