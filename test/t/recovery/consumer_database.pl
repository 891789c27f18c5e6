# inbox_copy_reason tells a consumer to wait in a copy of its database, and nowhere else.  And what a consumer has
# stored with 0.15.0, which knew neither sources nor final discards, gives the right answers after the update.
#
# forms: extension plain

use strict;
use warnings FATAL => 'all';

use PostgreSQL::Test::Utils;
use Test::More;

use Idem::Cluster;
use Idem::Release qw(install_release lacks_source plain_file set_version_sql);

my $node = Idem::Cluster->start_new('main', extension => 0, databases => '', conf => "fsync = off\n");
local @ENV{qw(PGHOST PGPORT)} = ($node->host, $node->port);
$node->value('CREATE ROLE reader');

create_database('empty');
$node->install('empty');
$node->safe_psql('empty', q{SELECT idem.grant_rights('consumer', 'reader')});

check_new_tenant();
check_clone();
check_restored_dump();
SKIP:
{
	skip 'the git history lacks release 0.15.0', 1 if lacks_source('0.15.0');
	check_update();
}
$node->stop;
done_testing();

sub create_database
{
	my ($name, $template) = @_;
	my $owner = $node->{plain} ? 'idem_owner' : 'DEFAULT';

	return $node->value("CREATE DATABASE $name OWNER $owner TEMPLATE " . ($template // 'DEFAULT'));
}

sub as_reader
{
	my ($database, $sql) = @_;

	return $node->safe_psql($database, "SET ROLE reader; $sql");
}

sub reason { my ($database) = @_; return as_reader($database, 'SELECT inbox_copy_reason()') }

sub check_new_tenant
{
	create_database('wallet', 'empty');
	is(reason('wallet'), '', 'a clone of a template without inbox ids is no copy');
	as_reader('wallet', q{SELECT inbox_apply('points', 'order-1')});
	$node->value('GRANT CONNECT ON DATABASE wallet TO reader');
	is(reason('wallet'), '', 'nor does it become one when its own ids are older than its row in pg_database');
	$node->safe_psql('wallet', q{SELECT idem_pause(reason => 'Kafka moves')});
	is(reason('wallet'), '', "an operator's pause of the relay stops no consumer");
	return $node->safe_psql('wallet', 'SELECT idem_resume()');
}

sub check_clone
{
	create_database('staging', 'wallet');
	is($node->safe_psql('staging', 'SELECT idem_copy_reason()'), 'clone', "a clone has its template's inbox ids");
	is(reason('staging'), 'clone', 'so a consumer waits there');

	create_database('fixtures', 'empty');
	$node->safe_psql('fixtures', q{SELECT idem.mark_for_tests(); SELECT inbox_apply('points', 'order-1')});
	create_database('suite', 'fixtures');
	return is(reason('suite'), '', 'unless it is marked for tests');
}

sub check_restored_dump
{
	my $dump = PostgreSQL::Test::Utils::tempdir() . '/wallet.sql';

	system_or_bail('pg_dump', '--file', $dump, 'wallet');
	create_database('restored');
	$node->safe_psql('restored', "\\i $dump");
	is(reason('restored'), 'restored copy', 'a consumer waits in a restored dump');
	$node->safe_psql('restored', q{SELECT idem_pause(reason => 'looking around')});
	is(reason('restored'), 'restored copy', 'also during a pause');
	$node->safe_psql('restored', q{SELECT idem_pause(reason => 'restored from a backup')});
	is(reason('restored'), '', "but not during the runbook's");
	is($node->safe_psql('restored', 'SELECT idem_copy_reason()'), 'restored copy', 'in which calls still wait');
	$node->safe_psql('restored', 'SELECT idem_resume()');
	return is(reason('restored'), '', 'after the resume, it is the original');
}

sub check_update
{
	my $as_owner = 'SET SESSION AUTHORIZATION idem_owner; ';

	create_database('old');
	if ($node->{plain})
	{
		$node->safe_psql('old', $as_owner . plain_file('0.15.0'));
	}
	else
	{
		install_release($node, '0.15.0', 'old');
		$node->safe_psql('old', set_version_sql('99.0.0'));    # or the library would refuse the calls
	}
	$node->safe_psql('old', <<'SQL');
GRANT EXECUTE ON FUNCTION inbox_apply(text, text), inbox_apply_ordered TO reader;
SELECT inbox_fail('points', 't', 0, 1, 'bug', 'junk', max_attempts => 1), inbox_discard('points', reason => 'a test');
SQL
	if ($node->{plain})
	{
		$node->safe_psql('old', "SELECT inbox_apply('points', '1001'); $as_owner" . $node->plain_sql);
	}
	else
	{
		# Today's library can't write to that inbox, so this is the row that the release's own would write.
		$node->safe_psql('old', <<'SQL' . set_version_sql('0.15.0') . 'ALTER EXTENSION idem UPDATE');
INSERT INTO idem.inbox (consumer, event_id, slot) VALUES ('points', idem.inbox_id('1001'), 64);
SQL
	}

	is(reason('old'), '', 'a role that may call inbox_apply may ask about a copy after the update');
	is(as_reader('old', q{SELECT inbox_apply('points', 'junk')}), 'f', 'an earlier discard is final');
	my $apply = q{SELECT inbox_apply_ordered('points', '{junk,1001,1002}', '{t,t,t}', '{k,k,k}', '{/a,/a,/a}')};
	return is(as_reader('old', $apply), '{duplicate,duplicate,new}', 'and an earlier id matches any source');
}
