\set ECHO none
--
-- The middle of the day so many days ago, its leaf, and a version 7 UUID of the n-th second after that time.
--
CREATE FUNCTION pg_temp.noon(days integer) RETURNS timestamptz LANGUAGE SQL AS $$
	SELECT date_trunc('day', now(), 'UTC') - days * interval '24 h' + interval '12 h'
$$;
CREATE FUNCTION pg_temp.leaf(days integer) RETURNS smallint LANGUAGE SQL AS $$
	SELECT (extract(epoch FROM pg_temp.noon(days))::bigint / 86400 % 64)::smallint
$$;
CREATE FUNCTION pg_temp.id(days integer, n integer) RETURNS uuid LANGUAGE SQL AS $$
	SELECT (lpad(to_hex((extract(epoch FROM pg_temp.noon(days)) * 1000)::bigint + n * 1000), 12, '0')
		|| '70008000000000000000')::uuid
$$;
\set ECHO all
