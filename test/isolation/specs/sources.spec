# Two sources send the same id at the same moment.  Neither event is lost, whichever of them fails.

setup
{
	SET client_min_messages = warning;
	CREATE EXTENSION IF NOT EXISTS idem;
	CREATE FUNCTION deliver(source bytea, id bytea DEFAULT '1') RETURNS text
		RETURN (inbox_apply_ordered('src', ARRAY[id], ARRAY['t'], ARRAY[source], ARRAY[source]))[1];
	CREATE FUNCTION fail(source bytea) RETURNS boolean
		RETURN (inbox_fail('src', 't', 0, 0, 'bug', '1', source, '', ARRAY['ce_source', source], 1)).dead;
}

teardown
{
	DROP FUNCTION deliver, fail;
	DELETE FROM idem.inbox WHERE consumer = 'src';
	DELETE FROM idem.dead_letter WHERE consumer = 'src';
	DELETE FROM idem.inbox_attempt WHERE consumer = 'src';
	DELETE FROM idem.resolution WHERE evidence ->> 'consumer' = 'src';
}

session shop
setup			{ BEGIN; }
step s_apply	{ SELECT deliver('/shop'); }
step s_fail		{ SELECT fail('/shop'); }
step s_commit	{ COMMIT; }

session billing
step b_apply	{ SELECT deliver('/billing'); }
step b_fail		{ SELECT fail('/billing'); }
step b_hold { SELECT inbox_hold('src', 't', 0, 0, '1', '/billing', '', ARRAY['ce_source', '/billing']::bytea[]); }

session operator
step o_letters	{ SELECT key FROM idem.open_letters WHERE consumer = 'src' ORDER BY 1; }
step o_requeue	{ SELECT inbox_requeue('src'); }
step o_take		{ SELECT deliver(headers[2], event_id) FROM inbox_take('src'); }
step o_again	{ SELECT deliver('/shop') AS shop, deliver('/billing') AS billing; }

# Both apply: the one that has waited is refused.
permutation s_apply b_apply s_commit b_fail o_requeue o_take o_again
# Both fail, or one is held: the one that has waited tries again, and gets a letter of its own.
permutation s_fail b_fail s_commit b_fail o_letters
permutation s_fail b_hold s_commit b_fail o_letters
# One gets the letter of the id, and the other the row in the inbox.
permutation s_fail b_apply s_commit o_requeue o_take o_again
