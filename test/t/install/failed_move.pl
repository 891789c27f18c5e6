# "Move a tenant", pasted into two terminals, when a step fails, a session is lost, or the operator gives up.
# The tenant goes from the extension to the plain SQL install, and back.
#
# forms: both

use strict;
use warnings FATAL => 'all';

use PostgreSQL::Test::Utils;
use Test::More;

use Idem::Cluster;
use Idem::Readme;
use Idem::Terminal;

my $folder = PostgreSQL::Test::Utils::tempdir();
my @steps = blocks('Move a tenant', 'sql');
my ($of_tenant) = blocks('Move a tenant', 'psql');
my ($check, $remove, $reopen) = blocks('Give up a move', 'sql');
my ($find_session) = blocks('Give up a move');
my ($old, $new) = map { Idem::Cluster->start_new($_, plain => $_ eq 'west') } qw(east west);
my %terminal;

sub paste { my ($shard, $text) = @_; return $terminal{$shard}->paste($text) }
sub step { my ($number, $shard) = @_; return paste($shard, $steps[ $number - 1 ]) }
sub export { return join '', map { step($_, $old) } 1 .. 4 }
sub knows { my ($shard, $id) = @_; return $shard->value("SELECT NOT inbox_apply('wallet', '$id')") }

# For the old and the new shard, whether the tenant is open, and how many of its calls are due.
sub places
{
	my $query = q{SELECT EXISTS (TABLE tenants), count(*) FROM idem.idempotency WHERE principal_id = 'acme:7'};

	return join ' ', map { $_->value($query) } $old, $new;
}

sub new_session
{
	my ($shard) = @_;
	my $as_owner = $shard->connstr('postgres') . ($shard->{plain} ? ' user=idem_owner' : '');

	$terminal{$shard} = Idem::Terminal->psql($as_owner, qw(-v tenant=acme));
	paste($shard, $_) for "\\cd $folder", $of_tenant;
	return;
}

sub give_up
{
	like(paste($old, $check), qr/^2$/m, 'the old shard has the records back');
	paste($new, $remove);
	paste($old, $reopen);
	return is(places(), 't|2 f|0', 'after giving up, only the old shard has the tenant and its calls');
}

sub repeat_the_export
{
	like(export(), qr/\A0\n0\nExported.*\n\z/, 'the export succeeds');
	like(step(4, $old), qr/ERROR: .*\n\z/, 'a second one fails');
	ok(-s "$folder/records.copy", 'and keeps the file');
	return give_up();
}

sub lose_a_file
{
	export();
	unlink "$folder/inbox.copy" or die $!;
	like(step(5, $new), qr/\A.*inbox\.copy.*\n\z/, 'the import stops at a missing file');
	step(6, $new);
	is(places(), 'f|2 f|0', 'and a COMMIT in the wrong window stores no part of it');
	return give_up();
}

sub lose_the_session
{
	export();
	like(step(5, $new), qr/\AImported.*\n.*not paused\s*\z/, 'the import succeeds');
	my $lost = delete $terminal{$old};
	my $backend = $lost->paste('SELECT pg_backend_pid();');
	new_session($old);
	like(paste($old, $check), qr/could not obtain lock/, 'the check fails while a lost session has the records');
	like(paste($old, $find_session), qr/^@{[ $backend + 0 ]}\|/m, 'which the operator can find');
	paste($old, "SELECT pg_terminate_backend($backend, 600000);");
	$lost->hang_up;
	is(places(), 'f|2 f|2', 'after a lost session, both shards have the calls');
	like(step(5, $new), qr/\A(?!.*Imported).*duplicate key/s, 'a second import fails');
	return give_up();
}

sub move
{
	my $name = $old->name;
	my $deliver = sub {
		my ($shard, $id, $source) = @_;

		return $shard->try("SELECT inbox_apply_ordered('wallet', '{$id-$name}', '{t}', '{k}', '{$source}')");
	};

	$old->value("SELECT inbox_apply('wallet', '$name')");
	$deliver->($old, 'applied', '/shop');
	$old->value("SELECT inbox_fail('wallet', 't', 0, 0, 'bug', 'discarded-$name', headers => '{ce_source,/shop}',
		max_attempts => 1); SELECT inbox_discard('wallet', reason => 'test')");
	export();
	step(5, $new);
	like(paste($old, 'TABLE misspelt;'), qr/ERROR/, 'the operator makes a typo');
	step(6, $old);
	like(paste($old, $check), qr/^0$/m, 'after step 6, the check forbids giving up');
	step(7, $new);
	is(places(), 'f|0 t|2', 'the tenant has moved');
	is(knows($new, $name), 't', 'with the inbox ids');
	for my $id (qw(applied discarded))
	{
		is($deliver->($new, $id, '/shop')->{output}, '{duplicate}', "an event that was $id is skipped there");
		is($deliver->($new, $id, '/till')->{sqlstate}, 'ID009', 'but not its id from another source');
	}
	return;
}

system_or_bail('cp', glob('examples/move-tenant/*.sql'), $folder);
for my $shard ($old, $new)
{
	new_session($shard);
	paste($shard, blocks('Refuse tenants of other shards', 'sql'));
	$shard->value(q{SELECT idem_schedule('neighbour', 'k', 'sms')});
}
step(7, $old);
$old->value("SELECT idem_schedule('acme:7', '$_', 'sms')") for 1, 2;
for (1, 2)
{
	repeat_the_export();
	lose_a_file();
	lose_the_session();
	move();
	($old, $new) = ($new, $old);
}

is($_->value(q{SELECT count(*) FROM idem.idempotency WHERE principal_id = 'neighbour'}), 1, 'other tenants stay')
  for $old, $new;

$_->hang_up for values %terminal;
done_testing();
