# The sweep leaves the once keys, ids and forgotten ranges that another session holds, without waiting for them, and
# removes the rows beside them.

setup
{
	SET client_min_messages = warning;
	CREATE EXTENSION IF NOT EXISTS idem;
	TRUNCATE idem.outbox_once, idem.inbox_forgotten;
	INSERT INTO idem.outbox_once
	SELECT key, gen_random_uuid(), sha256(''), now() - interval '1 h'
	FROM unnest(ARRAY['reused', 'unused']) AS key;

	-- Four ids of 20 days ago: 1 and 2 are forgotten, 3 and 4 have expired.
	CREATE TABLE ids AS
	SELECT n, (lpad(to_hex(seconds * 1000), 12, '0') || '7000800000000000000' || n)::uuid AS id
	FROM generate_series(1, 4) AS n, CAST(extract(epoch FROM now() - interval '480 h') AS bigint) AS seconds;
	INSERT INTO idem.inbox_forgotten
	SELECT 'swept', idem.inbox_slot(a.id), a.id, b.id FROM ids AS a, ids AS b WHERE a.n = 1 AND b.n = 2;
	INSERT INTO idem.inbox SELECT 'swept', id, idem.inbox_slot(id), now() - interval '480 h' FROM ids WHERE n > 2;
}

teardown
{
	DROP TABLE ids;
	DELETE FROM idem.outbox WHERE topic = 'swept';
	DELETE FROM idem.inbox WHERE consumer = 'swept';
	TRUNCATE idem.outbox_once, idem.inbox_forgotten;
}

session other
setup			{ BEGIN; }
step o_reuse	{ SELECT outbox_emit('swept', 'k', 't', '1', once_key => 'reused') IS NOT NULL AS emitted; }
# as a second sweep does
step o_id		{ SELECT n FROM idem.inbox JOIN ids ON event_id = id WHERE n = 4 FOR UPDATE OF inbox; }
step o_range	{ SELECT consumer FROM idem.inbox_forgotten FOR UPDATE; }
step o_commit	{ COMMIT; }

session sweeper
setup			{ SET client_min_messages = warning; }
step s_sweep	{ CALL idem_sweep(); }
step s_keys		{ SELECT once_key FROM idem.outbox_once; }
step s_ranges
{
	SELECT ARRAY(SELECT n FROM ids WHERE id BETWEEN first_id AND last_id ORDER BY n) AS forgotten
	FROM idem.inbox_forgotten ORDER BY 1;
}

# the next sweep joins the ranges, and keeps the key that was used again
permutation o_reuse o_id o_range s_sweep s_ranges o_commit s_sweep s_ranges s_keys
