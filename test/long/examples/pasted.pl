# The README's SQL, a runbook and the tutorial work when their blocks are pasted into a terminal.
#
# needs: kafka psycopg relay
# forms: both

use strict;
use warnings FATAL => 'all';

use PostgreSQL::Test::Utils;
use Test::More;

use Idem::Cluster;
use Idem::Kafka;
use Idem::Readme;
use Idem::Terminal;
use Idem::Tutorial qw(follow_tutorial);
use Idem::Wait;

sub paste_readme
{
	my ($node, $owner) = @_;
	my ($order, $published, $status, $receipt) = blocks('An order, from request to consumer', 'sql');
	my $retries = qr/\|201\|(\{"order": ".*"\})\nREPLAY\|201\|\1\nMISMATCH\|409\|.*\n\z/;

	like($owner->paste($order), qr/\ASTARTED$retries/, 'the first example starts, replays and refuses');
	like($owner->paste($order), qr/\ANOTICE: .*\nREPLAY$retries/, 'it can be pasted again');
	is($node->value('SELECT item FROM orders'), 'tea', 'one order is committed');
	$node->wait_published;
	like($owner->paste($published), qr/\A[-0-9a-f]{36}\|\d.*\n\z/, 'its one event is published');
	like($owner->paste($status), qr/\A[a-z ]+\|.*\|.*\n\z/, 'the relay has a status');
	return is($owner->paste($receipt) . $owner->paste($receipt), "t\nf\n", 'inbox_apply is true once');
}

sub run_as_a_driver
{
	my ($node) = @_;
	my ($first, $retry) = map { $node->safe_psql('postgres', blocks('Transactions', 'sql')) =~ /^(201\|.*)/m } 1, 2;

	like($first, qr/"order"/, "the driver's transaction runs as a script");
	is($retry, $first, 'its retry gets the same response');
	return is($node->value('SELECT count(*), (SELECT count(*) FROM idem.outbox) FROM orders'),
		'2|2', 'and writes nothing');
}

sub paste_runbook
{
	my ($node) = @_;
	my $administrator = Idem::Terminal->psql($node->connstr('postgres'));

	$node->value('CREATE TABLE payment ()');
	like($administrator->paste((blocks('Rights', 'sql'))[0]), qr/\A\s*\z/, 'the roles get their rights');
	$node->emit('shop.oders', key => 'misspelt', payload => $_) for 1, 2;
	wait_until('the relay knows that the topic is missing',
		sub { return $node->value('SELECT cause FROM idem.stopped_topics') =~ /does not exist/ });
	my $operator = Idem::Terminal->psql($node->connstr('postgres') . ' user=shop_operator');
	is($operator->paste(blocks('A missing or misspelt topic', 'sql')), '', 'an operator corrects a topic');
	$_->hang_up for $administrator, $operator;
	return is($node->value(q{SELECT topic, payload FROM idem.outbox WHERE partition_key = 'misspelt' ORDER BY seq}),
		"shop.orders|1\nshop.orders|2", 'which is committed');
}

my $kafka = Idem::Kafka->new;
$kafka->create_topic('shop.orders');
for my $form (qw(extension plain))
{
	my $node = Idem::Cluster->start_new($form, kafka => $kafka, plain => $form eq 'plain');
	my $owner = Idem::Terminal->psql($node->connstr('postgres') . ($node->{plain} ? ' user=idem_owner' : ''));

	paste_readme($node, $owner);
	$owner->hang_up;
	run_as_a_driver($node);
	paste_runbook($node);
}

my $bash = Idem::Terminal->new(qw(bash --norc -e));
follow_tutorial(sub {
	# Ctrl-C at the prompt signals the shell's process group, and must not end what the tutorial has started.  The
	# test sends that signal itself, because readline can miss the key while it is printing its prompt.
	$bash->paste('trap : INT; kill -INT -- -$$; trap - INT');
	return $bash->paste(@_);
});
$bash->hang_up;

done_testing();
