SET statement_timeout = 0;
SET lock_timeout = 0;
SET idle_in_transaction_session_timeout = 0;
SET client_encoding = 'UTF8';
SET standard_conforming_strings = on;
SELECT pg_catalog.set_config('search_path', '', false);
SET check_function_bodies = false;
SET xmloption = content;
SET client_min_messages = warning;
SET row_security = off;
CREATE EXTENSION IF NOT EXISTS pgcrypto WITH SCHEMA public;
COMMENT ON EXTENSION pgcrypto IS 'cryptographic functions';
CREATE EXTENSION IF NOT EXISTS idem WITH SCHEMA public;
COMMENT ON EXTENSION idem IS 'one charge, one seat, one receipt: idempotency records, outbox relay to Kafka, inbox';
CREATE EXTENSION IF NOT EXISTS citext WITH SCHEMA public;
COMMENT ON EXTENSION citext IS 'data type for case-insensitive character strings';
SET default_tablespace = '';
SET default_table_access_method = heap;
CREATE TABLE public.finished (
    key text,
    principal text DEFAULT 'p'::text,
    hash bytea DEFAULT sha256('\x'::bytea),
    n integer NOT NULL
);
CREATE SEQUENCE public.finished_n_seq
    AS integer
    START WITH 1
    INCREMENT BY 1
    NO MINVALUE
    NO MAXVALUE
    CACHE 1;
ALTER SEQUENCE public.finished_n_seq OWNED BY public.finished.n;
CREATE TABLE public.held (
    key text,
    attempt bigint
);
ALTER TABLE ONLY public.finished ALTER COLUMN n SET DEFAULT nextval('public.finished_n_seq'::regclass);
COPY idem.idempotency (principal_id, idempotency_key, request_hash, operation, state, attempt, tries, claim_xid, call_xid, resource_id, created_at, claimed_at, lease_expires_at, call_started_at, call_deadline, dedup_until, yielded, context, retention, unknown_at, unknown_reason, external_ref, verdict, response_status, response_headers, response_body, response_size, response_digest, completed_at, response_expires_at, expires_at, sweep_at) FROM stdin;
p	done	\\xe3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855	pay	COMPLETED	1	0	739	\N	01a2ab5d-e501-7e45-883e-41125051e729	2026-12-25 04:03:07.137655+00	2026-12-25 04:03:07.137655+00	2080-01-01 00:00:00+00	\N	\N	\N	f	\N	\N	\N	\N	\N	\N	201	[["content-type", "application/json"]]	\\x31	1	\N	2026-12-25 04:03:07.138332+00	2080-01-01 00:00:00+00	2080-01-01 00:00:00+00	2080-01-01 00:00:00+00
p	AAAAAAAA-0000-4000-8000-00000000000A	\\xe3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855	pay	COMPLETED	2	0	739	\N	01a2ab5d-e502-78bd-a792-c79b4aafe3be	2026-12-25 04:03:07.138533+00	2026-12-25 04:03:07.138533+00	2080-01-01 00:00:00+00	\N	\N	\N	f	\N	\N	\N	\N	\N	\N	201	[["content-type", "application/json"]]	\\x32	1	\N	2026-12-25 04:03:07.138599+00	2080-01-01 00:00:00+00	2080-01-01 00:00:00+00	2080-01-01 00:00:00+00
p	BbBbBbBb-0000-4000-8000-00000000000b	\\xe3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855	pay	COMPLETED	3	0	739	\N	01a2ab5d-e502-7a3d-9608-a04e5938460e	2026-12-25 04:03:07.13863+00	2026-12-25 04:03:07.13863+00	2080-01-01 00:00:00+00	\N	\N	\N	f	\N	\N	\N	\N	\N	\N	201	[["content-type", "application/json"]]	\\x33	1	\N	2026-12-25 04:03:07.13868+00	2080-01-01 00:00:00+00	2080-01-01 00:00:00+00	2080-01-01 00:00:00+00
p	"quoted"	\\xe3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855	pay	COMPLETED	4	0	739	\N	01a2ab5d-e502-7bb3-acfb-5f53e7ee67e1	2026-12-25 04:03:07.138716+00	2026-12-25 04:03:07.138716+00	2080-01-01 00:00:00+00	\N	\N	\N	f	\N	\N	\N	\N	\N	\N	201	[["content-type", "application/json"]]	\\x34	1	\N	2026-12-25 04:03:07.138778+00	2080-01-01 00:00:00+00	2080-01-01 00:00:00+00	2080-01-01 00:00:00+00
p	 padded 	\\xe3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855	pay	COMPLETED	5	0	739	\N	01a2ab5d-e502-7d0b-9cd0-238462c4b6db	2026-12-25 04:03:07.138806+00	2026-12-25 04:03:07.138806+00	2080-01-01 00:00:00+00	\N	\N	\N	f	\N	\N	\N	\N	\N	\N	201	[["content-type", "application/json"]]	\\x35	1	\N	2026-12-25 04:03:07.138852+00	2080-01-01 00:00:00+00	2080-01-01 00:00:00+00	2080-01-01 00:00:00+00
p	h,2	\\xe3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855	pay	COMPLETED	6	0	739	\N	01a2ab5d-e502-7e2e-bf2b-59ec262fe8ab	2026-12-25 04:03:07.138877+00	2026-12-25 04:03:07.138877+00	2080-01-01 00:00:00+00	\N	\N	\N	f	\N	\N	\N	\N	\N	\N	201	[["content-type", "application/json"]]	\\x36	1	\N	2026-12-25 04:03:07.138923+00	2080-01-01 00:00:00+00	2080-01-01 00:00:00+00	2080-01-01 00:00:00+00
p	4218af143467b231cacae56364e6706b89e4b64bebdd3729308fd7ecb6e25075	\\xe3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855	pay	COMPLETED	7	0	739	\N	01a2ab5d-e502-7f56-b472-90c32426d5d1	2026-12-25 04:03:07.138949+00	2026-12-25 04:03:07.138949+00	2080-01-01 00:00:00+00	\N	\N	\N	f	\N	\N	\N	\N	\N	\N	201	[["content-type", "application/json"]]	\\x37	1	\N	2026-12-25 04:03:07.138995+00	2080-01-01 00:00:00+00	2080-01-01 00:00:00+00	2080-01-01 00:00:00+00
AAAAAAAA-0000-4000-8000-00000000000A	k	\\xe3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855	pay	COMPLETED	8	0	739	\N	01a2ab5d-e503-7098-915d-60a867f9aa5a	2026-12-25 04:03:07.139027+00	2026-12-25 04:03:07.139027+00	2080-01-01 00:00:00+00	\N	\N	\N	f	\N	\N	\N	\N	\N	\N	201	[["content-type", "application/json"]]	\\x38	1	\N	2026-12-25 04:03:07.139076+00	2080-01-01 00:00:00+00	2080-01-01 00:00:00+00	2080-01-01 00:00:00+00
p	keyed	\\x87d5571c42e50ee87569924568458f0ff7c94f6f3241b6dbe2974030ecfd6761	pay	COMPLETED	9	0	739	\N	01a2ab5d-e503-71c9-a35e-146bbb946497	2026-12-25 04:03:07.139102+00	2026-12-25 04:03:07.139102+00	2080-01-01 00:00:00+00	\N	\N	\N	f	\N	\N	\N	\N	\N	\N	201	[["content-type", "application/json"]]	\\x39	1	\N	2026-12-25 04:03:07.139171+00	2080-01-01 00:00:00+00	2080-01-01 00:00:00+00	2080-01-01 00:00:00+00
p	a,b	\\xe3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855	pay	COMPLETED	10	0	739	\N	01a2ab5d-e503-736a-8181-b96117f04e3f	2026-12-25 04:03:07.139203+00	2026-12-25 04:03:07.139203+00	2080-01-01 00:00:00+00	\N	\N	\N	f	\N	\N	\N	\N	\N	\N	201	[["content-type", "application/json"]]	\\x3130	2	\N	2026-12-25 04:03:07.139286+00	2080-01-01 00:00:00+00	2080-01-01 00:00:00+00	2080-01-01 00:00:00+00
p	"open	\\xe3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855	pay	COMPLETED	11	0	739	\N	01a2ab5d-e503-7549-86c2-7e60baabce15	2026-12-25 04:03:07.139319+00	2026-12-25 04:03:07.139319+00	2080-01-01 00:00:00+00	\N	\N	\N	f	\N	\N	\N	\N	\N	\N	201	[["content-type", "application/json"]]	\\x3131	2	\N	2026-12-25 04:03:07.139376+00	2080-01-01 00:00:00+00	2080-01-01 00:00:00+00	2080-01-01 00:00:00+00
p	null	\\xe3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855	pay	COMPLETED	12	0	739	\N	01a2ab5d-e503-7695-915c-b0c927bb91f6	2026-12-25 04:03:07.139402+00	2026-12-25 04:03:07.139402+00	2080-01-01 00:00:00+00	\N	\N	\N	f	\N	\N	\N	\N	\N	\N	201	[["content-type", "application/json"]]	\\x3132	2	\N	2026-12-25 04:03:07.139447+00	2080-01-01 00:00:00+00	2080-01-01 00:00:00+00	2080-01-01 00:00:00+00
p	hash20	\\xcf83e1357eefb8bdf1542850d66d8007d620e405	pay	COMPLETED	18	0	739	\N	01a2ab5d-e503-7dc2-b913-4ac06b40a823	2026-12-25 04:03:07.13985+00	2026-12-25 04:03:07.13985+00	2080-01-01 00:00:00+00	\N	\N	\N	f	\N	\N	\N	\N	\N	\N	201	[["content-type", "application/json"]]	\\x3138	2	\N	2026-12-25 04:03:07.139897+00	2080-01-01 00:00:00+00	2080-01-01 00:00:00+00	2080-01-01 00:00:00+00
p	quoted	\\xe3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855	pay	COMPLETED	13	0	739	\N	01a2ab5d-e503-77bb-ac9c-edd0924f1e89	2026-12-25 04:03:07.139474+00	2026-12-25 04:03:07.139474+00	2080-01-01 00:00:00+00	\N	\N	\N	f	\N	\N	\N	\N	\N	\N	201	[["content-type", "application/json"]]	\\x3133	2	\N	2026-12-25 04:03:07.13952+00	2080-01-01 00:00:00+00	2080-01-01 00:00:00+00	2080-01-01 00:00:00+00
p	DDDDDDDD-0000-4000-8000-00000000000D	\\xe3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855	pay	COMPLETED	14	0	739	\N	01a2ab5d-e503-78eb-8c7e-8e8d5bb42b08	2026-12-25 04:03:07.139547+00	2026-12-25 04:03:07.139547+00	2080-01-01 00:00:00+00	\N	\N	\N	f	\N	\N	\N	\N	\N	\N	201	[["content-type", "application/json"]]	\\x3134	2	\N	2026-12-25 04:03:07.139595+00	2080-01-01 00:00:00+00	2080-01-01 00:00:00+00	2080-01-01 00:00:00+00
p	dddddddd-0000-4000-8000-00000000000d	\\xe3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855	pay	COMPLETED	15	0	739	\N	01a2ab5d-e503-7a27-94bd-3c65b26519fb	2026-12-25 04:03:07.139624+00	2026-12-25 04:03:07.139624+00	2080-01-01 00:00:00+00	\N	\N	\N	f	\N	\N	\N	\N	\N	\N	201	[["content-type", "application/json"]]	\\x3135	2	\N	2026-12-25 04:03:07.139672+00	2080-01-01 00:00:00+00	2080-01-01 00:00:00+00	2080-01-01 00:00:00+00
null	k	\\xe3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855	pay	COMPLETED	16	0	739	\N	01a2ab5d-e503-7b59-8a0a-d7a4d699def1	2026-12-25 04:03:07.1397+00	2026-12-25 04:03:07.1397+00	2080-01-01 00:00:00+00	\N	\N	\N	f	\N	\N	\N	\N	\N	\N	201	[["content-type", "application/json"]]	\\x3136	2	\N	2026-12-25 04:03:07.139747+00	2080-01-01 00:00:00+00	2080-01-01 00:00:00+00	2080-01-01 00:00:00+00
p	hash64	\\xcf83e1357eefb8bdf1542850d66d8007d620e4050b5715dc83f4a921d36ce9ce47d0d13c5d85f2b0ff8318d2877eec2f63b931bd47417a81a538327af927da3e	pay	COMPLETED	19	0	739	\N	01a2ab5d-e504-7275-97d9-60ff44bc47d7	2026-12-25 04:03:07.140139+00	2026-12-25 04:03:07.140139+00	2080-01-01 00:00:00+00	\N	\N	\N	f	\N	\N	\N	\N	\N	\N	201	[["content-type", "application/json"]]	\\x3139	2	\N	2026-12-25 04:03:07.140205+00	2080-01-01 00:00:00+00	2080-01-01 00:00:00+00	2080-01-01 00:00:00+00
p	running	\\xe3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855	running	IN_PROGRESS	20	0	740	\N	01a2ab5d-e506-7fc7-96e1-8cf686565de7	2026-12-25 04:03:07.142959+00	2026-12-25 04:03:07.142959+00	2080-01-01 00:00:00+00	\N	\N	\N	f	{"order": 1}	\N	\N	\N	\N	\N	\N	\N	\N	\N	\N	\N	\N	2080-01-01 00:00:00+00	2080-01-01 00:00:00+00
p	stale	\\xe3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855	stale	IN_PROGRESS	22	0	740	\N	01a2ab5d-e507-73b6-84f5-3fcdfbcd64cf	2026-12-25 04:03:07.143222+00	2026-12-25 04:03:07.143222+00	2020-01-01 00:00:00+00	\N	\N	\N	f	{"order": 1}	\N	\N	\N	\N	\N	\N	\N	\N	\N	\N	\N	\N	2080-01-01 00:00:00+00	2080-01-01 00:00:00+00
p	calling	\\xe3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855	calling	IN_PROGRESS	21	0	740	742	01a2ab5d-e507-72e4-b416-51e2fe7262c7	2026-12-25 04:03:07.143165+00	2026-12-25 04:03:07.143165+00	2080-01-01 00:00:00+00	2026-12-25 04:03:07.144357+00	2080-01-01 00:00:00+00	\N	f	{"order": 1}	\N	\N	\N	\N	\N	\N	\N	\N	\N	\N	\N	\N	\N	2080-01-01 00:00:00+00
p	yielded	\\xe3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855	yielded	IN_PROGRESS	23	0	740	\N	01a2ab5d-e507-74c7-9a63-56be2f9f5d42	2026-12-25 04:03:07.143288+00	2026-12-25 04:03:07.143288+00	2020-01-01 00:00:00+00	\N	\N	\N	t	{"order": 1}	\N	\N	\N	\N	\N	\N	\N	\N	\N	\N	\N	\N	2080-01-01 00:00:00+00	2080-01-01 00:00:00+00
p	unknown	\\xe3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855	unknown	UNKNOWN	24	1	740	742	01a2ab5d-e507-756f-b765-ce520bce5900	2026-12-25 04:03:07.143329+00	2026-12-25 04:03:07.143329+00	2080-01-01 00:00:00+00	2020-01-01 00:00:00+00	2020-01-01 00:00:00+00	\N	f	{"order": 1}	\N	2026-12-25 04:03:07.145115+00	timeout	ref	\N	202	\N	\N	\N	\N	\N	\N	\N	2080-01-01 00:00:00+00
p	CCCCCCCC-0000-4000-8000-00000000000C	\\xe3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855	CCCCCCCC-0000-4000-8000-00000000000C	UNKNOWN	25	1	740	742	01a2ab5d-e507-760f-8285-fba4e80390e0	2026-12-25 04:03:07.143369+00	2026-12-25 04:03:07.143369+00	2080-01-01 00:00:00+00	2020-01-01 00:00:00+00	2020-01-01 00:00:00+00	\N	f	{"order": 1}	\N	2026-12-25 04:03:07.145188+00	timeout	ref	\N	202	\N	\N	\N	\N	\N	\N	\N	2080-01-01 00:00:00+00
p	resolved	\\xe3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855	resolved	COMPLETED	26	1	740	742	01a2ab5d-e507-76b5-bcf2-eb1e1fc7fef5	2026-12-25 04:03:07.143408+00	2026-12-25 04:03:07.143408+00	2080-01-01 00:00:00+00	2020-01-01 00:00:00+00	2020-01-01 00:00:00+00	\N	f	{"order": 1}	\N	2026-12-25 04:03:07.145237+00	timeout	ref	completed	201	[["content-type", "application/json"]]	\\x7265736f6c766564	8	\N	2026-12-25 04:03:07.146009+00	2080-01-01 00:00:00+00	2080-01-01 00:00:00+00	2080-01-01 00:00:00+00
p	large	\\xe3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855	large	COMPLETED	27	0	740	\N	01a2ab5d-e507-775a-ba68-109b8fb5c7f9	2026-12-25 04:03:07.143449+00	2026-12-25 04:03:07.143449+00	2080-01-01 00:00:00+00	\N	\N	\N	f	{"order": 1}	\N	\N	\N	\N	\N	201	[["content-type", "application/json"]]	\N	5000000	\\x03a7bd518f3e4ecac11f2e77f7437928ba5d80ac0b2b26a523d90e7628bfd59b	2026-12-25 04:03:07.194692+00	2080-01-01 00:00:00+00	2080-01-01 00:00:00+00	2080-01-01 00:00:00+00
p	gone	\\xe3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855	gone	COMPLETED	28	0	740	\N	01a2ab5d-e507-77fe-976b-edaaf27b2c0a	2026-12-25 04:03:07.143489+00	2026-12-25 04:03:07.143489+00	2080-01-01 00:00:00+00	\N	\N	\N	f	{"order": 1}	\N	\N	\N	\N	\N	201	[["content-type", "application/json"]]	\\x78	1	\N	2026-12-25 04:03:07.279544+00	2020-01-01 00:00:00+00	2080-01-01 00:00:00+00	2020-01-01 00:00:00+00
p	expired	\\xe3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855	expired	COMPLETED	29	0	740	\N	01a2ab5d-e507-78a1-abac-0c6a4121de28	2026-12-25 04:03:07.143529+00	2026-12-25 04:03:07.143529+00	2080-01-01 00:00:00+00	\N	\N	\N	f	{"order": 1}	\N	\N	\N	\N	\N	201	[["content-type", "application/json"]]	\\x78	1	\N	2026-12-25 04:03:07.279663+00	2020-01-01 00:00:00+00	2020-01-01 00:00:00+00	2020-01-01 00:00:00+00
p	hash16	\\xcf83e1357eefb8bdf1542850d66d8007	pay	COMPLETED	17	0	739	\N	01a2ab5d-e503-7c8a-a080-b26de846a616	2026-12-25 04:03:07.139774+00	2026-12-25 04:03:07.139774+00	2080-01-01 00:00:00+00	\N	\N	\N	f	\N	\N	\N	\N	\N	\N	201	[["content-type", "application/json"]]	\\x3137	2	\N	2026-12-25 04:03:07.139822+00	2080-01-01 00:00:00+00	2080-01-01 00:00:00+00	2080-01-01 00:00:00+00
\.
COPY idem.inbox_22 (consumer, event_id, slot, applied_at) FROM stdin;
c	016f5e66-e800-7000-8000-000000000001	22	2020-01-01 00:00:00+00
\.
COPY idem.inbox_64 (consumer, event_id, slot, applied_at) FROM stdin;
c	0190aaaa-bbbb-4ccc-8ddd-eeeeffff0001	64	2020-01-01 00:00:00+00
\.
COPY idem.outbox_12 (seq, event_id, topic, partition_key, aggregate_type, aggregate_id, event_type, payload, payload_bytes, headers, created_at, slot, published_at, kafka_partition, kafka_offset, attempts, parked_at, last_error) FROM stdin;
1	01a2ab5d-e98b-74da-bab7-cc7e8cbafdb3	t	k	\N	\N	waiting	{"n": 1}	\N	\N	2026-12-25 04:03:08.300348+00	12	\N	\N	\N	0	\N	\N
2	01a2ab5d-e98c-7f70-bf14-01dcc3585138	t	\N	\N	\N	waiting.bytes	\N	\\x0001	\N	2026-12-25 04:03:08.301028+00	12	\N	\N	\N	0	\N	\N
7	01a2ab5d-e98f-7295-8e60-f6ed574edf0e	t	kkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkk	\N	\N	waiting.long_key	5	\N	\N	2026-12-25 04:03:08.30321+00	12	\N	\N	\N	0	\N	\N
8	01a2ab5d-e98f-76db-97ce-077d87e9b34b	t	e	\N	\N	waiting.own_id	6	\N	[["ce_id", "mine"]]	2026-12-25 04:03:08.303465+00	12	\N	\N	\N	0	\N	\N
\.
COPY idem.outbox_22 (seq, event_id, topic, partition_key, aggregate_type, aggregate_id, event_type, payload, payload_bytes, headers, created_at, slot, published_at, kafka_partition, kafka_offset, attempts, parked_at, last_error) FROM stdin;
3	01a2ab5d-e98d-79fd-b93c-1ca4fc3aa60a	t	a	\N	\N	published	1	\N	\N	2020-01-01 00:00:00+00	22	2020-01-01 00:00:00+00	\N	\N	0	\N	\N
\.
COPY idem.outbox_23 (seq, event_id, topic, partition_key, aggregate_type, aggregate_id, event_type, payload, payload_bytes, headers, created_at, slot, published_at, kafka_partition, kafka_offset, attempts, parked_at, last_error) FROM stdin;
5	01a2ab5d-e98e-72ab-9a16-23e1fab4f8b8	t	c	\N	\N	parked	3	\N	\N	2020-01-02 00:00:00+00	23	\N	\N	\N	0	2020-01-02 00:00:00+00	\N
\.
COPY idem.outbox_24 (seq, event_id, topic, partition_key, aggregate_type, aggregate_id, event_type, payload, payload_bytes, headers, created_at, slot, published_at, kafka_partition, kafka_offset, attempts, parked_at, last_error) FROM stdin;
6	01a2ab5d-e98e-7726-8a7c-9cbee47d1368	t	d	\N	\N	waiting.old	4	\N	\N	2020-01-03 00:00:00+00	24	\N	\N	\N	0	\N	\N
\.
COPY idem.outbox_54 (seq, event_id, topic, partition_key, aggregate_type, aggregate_id, event_type, payload, payload_bytes, headers, created_at, slot, published_at, kafka_partition, kafka_offset, attempts, parked_at, last_error) FROM stdin;
4	01a2ab5d-e98d-7eab-bbab-a01bf2d2f0b3	t	b	\N	\N	published	2	\N	\N	2020-02-02 00:00:00+00	54	2020-02-02 00:00:00+00	\N	\N	0	\N	\N
\.
COPY idem.outbox_once (once_key, event_id, digest, expires_at) FROM stdin;
once	01a2ab5d-e98b-74da-bab7-cc7e8cbafdb3	\\x6350085ae604beb8043d714affa8974a9c275274b267cca1cc418060f92c5cbd	2080-01-01 00:00:00+00
\.
COPY idem.resolution (resolution_id, principal_id, idempotency_key, attempt, verdict, evidence, response_status, resolved_by, resolved_at) FROM stdin;
1	p	resolved	26	completed	{"seen": true}	201	postgres	2026-12-25 04:03:07.146009+00
\.
COPY idem.topic (topic, on_failure, max_in_flight_per_key, timestamp_type) FROM stdin;
t	skip	3	send
\.
COPY public.finished (key, principal, hash, n) FROM stdin;
done	p	\\xe3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855	1
AAAAAAAA-0000-4000-8000-00000000000A	p	\\xe3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855	2
BbBbBbBb-0000-4000-8000-00000000000b	p	\\xe3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855	3
"quoted"	p	\\xe3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855	4
 padded 	p	\\xe3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855	5
h,2	p	\\xe3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855	6
4218af143467b231cacae56364e6706b89e4b64bebdd3729308fd7ecb6e25075	p	\\xe3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855	7
k	AAAAAAAA-0000-4000-8000-00000000000A	\\xe3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855	8
keyed	p	\\x87d5571c42e50ee87569924568458f0ff7c94f6f3241b6dbe2974030ecfd6761	9
a,b	p	\\xe3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855	10
"open	p	\\xe3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855	11
null	p	\\xe3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855	12
quoted	p	\\xe3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855	13
DDDDDDDD-0000-4000-8000-00000000000D	p	\\xe3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855	14
dddddddd-0000-4000-8000-00000000000d	p	\\xe3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855	15
k	null	\\xe3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855	16
hash16	p	\\xcf83e1357eefb8bdf1542850d66d8007	17
hash20	p	\\xcf83e1357eefb8bdf1542850d66d8007d620e405	18
hash64	p	\\xcf83e1357eefb8bdf1542850d66d8007d620e4050b5715dc83f4a921d36ce9ce47d0d13c5d85f2b0ff8318d2877eec2f63b931bd47417a81a538327af927da3e	19
\.
COPY public.held (key, attempt) FROM stdin;
running	20
calling	21
stale	22
yielded	23
unknown	24
CCCCCCCC-0000-4000-8000-00000000000C	25
resolved	26
large	27
gone	28
expired	29
\.
SELECT pg_catalog.setval('idem.attempt', 29, true);
SELECT pg_catalog.setval('idem.outbox_seq', 8, true);
SELECT pg_catalog.setval('idem.resolution_resolution_id_seq', 1, true);
SELECT pg_catalog.setval('public.finished_n_seq', 19, true);
GRANT USAGE ON SCHEMA idem TO shop_app;
GRANT USAGE ON SCHEMA idem TO shop_consumer;
GRANT USAGE ON SCHEMA idem TO shop_operator;
GRANT ALL ON FUNCTION idem.hash_hmac(key_id text, message bytea) TO shop_app;
GRANT ALL ON FUNCTION idem.kafka_topic_valid(topic text) TO shop_operator;
GRANT ALL ON FUNCTION idem.outbox_slot() TO shop_app;
GRANT ALL ON FUNCTION idem.outbox_valid(seq bigint, slot smallint, published_at timestamp with time zone, parked_at timestamp with time zone, topic text, payload jsonb, payload_bytes bytea, headers jsonb) TO shop_app;
GRANT SELECT ON TABLE idem.idempotency TO shop_operator;
GRANT ALL ON FUNCTION idem.relay_state(OUT pid integer, OUT state text, OUT hint text, OUT brokers text, OUT librdkafka text, OUT started_at timestamp with time zone, OUT in_flight bigint, OUT published bigint, OUT failed bigint, OUT last_published_at timestamp with time zone, OUT last_error text, OUT last_error_at timestamp with time zone, OUT unmarked bigint, OUT window_rows bigint, OUT trying_keys bigint, OUT held_keys bigint, OUT stopped_topics bigint, OUT parked bigint, OUT rebuilds bigint, OUT order_violations bigint) TO shop_operator;
GRANT ALL ON FUNCTION public.idem_before_call(principal_id text, idempotency_key text, attempt bigint, timeout interval, dedup_window interval) TO shop_app;
GRANT ALL ON FUNCTION public.idem_canonical(body jsonb, mode text) TO shop_app;
GRANT ALL ON FUNCTION public.idem_canonical(body text, mode text) TO shop_app;
GRANT ALL ON FUNCTION public.idem_claim_stale(operation text, max_rows integer, lease interval, OUT principal_id text, OUT idempotency_key text, OUT outcome text, OUT run boolean, OUT changed boolean, OUT attempt bigint, OUT resource_id uuid, OUT call_deadline timestamp with time zone, OUT context jsonb, OUT retry_after integer, OUT expires_at timestamp with time zone, OUT status integer, OUT headers jsonb, OUT body bytea, OUT body_kept boolean) TO shop_app;
GRANT ALL ON FUNCTION public.idem_claim_stale(operation text, max_rows integer, lease interval, OUT principal_id text, OUT idempotency_key text, OUT outcome text, OUT run boolean, OUT changed boolean, OUT attempt bigint, OUT resource_id uuid, OUT call_deadline timestamp with time zone, OUT context jsonb, OUT retry_after integer, OUT expires_at timestamp with time zone, OUT status integer, OUT headers jsonb, OUT body bytea, OUT body_kept boolean) TO shop_operator;
GRANT ALL ON FUNCTION public.idem_complete(principal_id text, idempotency_key text, attempt bigint, status integer, body bytea, headers jsonb) TO shop_app;
GRANT ALL ON FUNCTION public.idem_complete(principal_id text, idempotency_key text, attempt bigint, status integer, body jsonb, headers jsonb) TO shop_app;
GRANT ALL ON FUNCTION public.idem_complete(principal_id text, idempotency_key text, attempt bigint, status integer, body text, headers jsonb) TO shop_app;
GRANT ALL ON FUNCTION public.idem_hash(body jsonb, mode text) TO shop_app;
GRANT ALL ON FUNCTION public.idem_hash(body text, mode text) TO shop_app;
GRANT ALL ON FUNCTION public.idem_hash_key_add(key_id text) TO shop_operator;
GRANT ALL ON FUNCTION public.idem_hash_key_retire(key_id text) TO shop_operator;
GRANT ALL ON FUNCTION public.idem_http_problem(code text) TO shop_app;
GRANT ALL ON FUNCTION public.idem_key(header text) TO shop_app;
GRANT ALL ON FUNCTION public.idem_lookup(principal_id text, idempotency_key text) TO shop_app;
GRANT ALL ON FUNCTION public.idem_lookup(principal_id text, idempotency_key text) TO shop_operator;
GRANT ALL ON FUNCTION public.idem_mark_unknown(principal_id text, idempotency_key text, attempt bigint, reason text, external_ref text, status integer) TO shop_app;
GRANT ALL ON FUNCTION public.idem_relay_sweep() TO shop_operator;
GRANT ALL ON FUNCTION public.idem_request_hash(method text, path text, body jsonb, include text[], exclude text[], optional text[], mode text) TO shop_app;
GRANT ALL ON FUNCTION public.idem_request_hash(method text, path text, body text, include text[], exclude text[], optional text[], mode text) TO shop_app;
GRANT ALL ON FUNCTION public.idem_request_hmac(key_id text, method text, path text, body jsonb, include text[], exclude text[], optional text[], mode text) TO shop_app;
GRANT ALL ON FUNCTION public.idem_request_hmac(key_id text, method text, path text, body text, include text[], exclude text[], optional text[], mode text) TO shop_app;
GRANT ALL ON FUNCTION public.idem_resolve(principal_id text, idempotency_key text, verdict text, evidence jsonb, status integer, body bytea, headers jsonb) TO shop_operator;
GRANT ALL ON FUNCTION public.idem_resolve(principal_id text, idempotency_key text, verdict text, evidence jsonb, status integer, body jsonb, headers jsonb) TO shop_operator;
GRANT ALL ON FUNCTION public.idem_resolve(principal_id text, idempotency_key text, verdict text, evidence jsonb, status integer, body text, headers jsonb) TO shop_operator;
GRANT ALL ON FUNCTION public.idem_step_key(saga text, step text, generation integer) TO shop_app;
GRANT ALL ON FUNCTION public.idem_sweep(max_rows integer, OUT records bigint, OUT responses bigint, OUT more boolean) TO shop_operator;
GRANT ALL ON FUNCTION public.idem_try_insert(principal_id text, idempotency_key text, request_hash bytea, operation text, lease interval, call_timeout interval, dedup_window interval, context jsonb, also_accept bytea[], retention interval) TO shop_app;
GRANT ALL ON FUNCTION public.idem_try_insert_many(principal_id text, idempotency_keys text[], request_hashes bytea[], operation text, lease interval, call_timeout interval, dedup_window interval, context jsonb, also_accept bytea[], retention interval, OUT ord integer, OUT idempotency_key text, OUT outcome text, OUT run boolean, OUT changed boolean, OUT attempt bigint, OUT resource_id uuid, OUT call_deadline timestamp with time zone, OUT claim_context jsonb, OUT retry_after integer, OUT expires_at timestamp with time zone, OUT status integer, OUT headers jsonb, OUT body bytea, OUT body_kept boolean) TO shop_app;
GRANT ALL ON FUNCTION public.idem_uuid7() TO shop_app;
GRANT ALL ON FUNCTION public.idem_yield(principal_id text, idempotency_key text, attempt bigint) TO shop_app;
GRANT ALL ON FUNCTION public.inbox_apply(consumer text, event_id uuid) TO shop_consumer;
GRANT ALL ON FUNCTION public.outbox_emit(topic text, key text, event_type text, payload jsonb, headers jsonb, once_key text, aggregate_type text, aggregate_id text, payload_bytes bytea, ordered boolean) TO shop_app;
GRANT SELECT ON TABLE idem.hash_keys TO shop_operator;
GRANT SELECT ON TABLE idem.inbox TO shop_operator;
GRANT USAGE ON SEQUENCE idem.outbox_seq TO shop_app;
GRANT INSERT ON TABLE idem.outbox TO shop_app;
GRANT SELECT ON TABLE idem.outbox TO shop_operator;
GRANT SELECT ON TABLE idem.outbox_once TO shop_operator;
GRANT SELECT ON TABLE idem.relay_status TO shop_operator;
GRANT SELECT ON TABLE idem.resolution TO shop_operator;
GRANT SELECT,INSERT,DELETE,UPDATE ON TABLE idem.topic TO shop_operator;
GRANT SELECT ON TABLE idem.unresolved TO shop_operator;
GRANT SELECT ON TABLE public.finished TO PUBLIC;
GRANT SELECT ON TABLE public.held TO PUBLIC;
