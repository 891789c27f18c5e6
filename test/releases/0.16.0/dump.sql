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
COPY idem.dead_letter (consumer, event_id, state, topic, kafka_partition, kafka_offset, error, attempts, masked, maybe_applied, created_at, settled_at, message_id, key, value, headers, held, redone) FROM stdin;
c	806ac701-8f0e-518c-ba85-20e54ca91c95	requeued	t	0	1	bad	1	f	f	2027-01-09 22:53:20.21019+00	\N	\N	\N	\\x00ff	{}	f	f
c	05ee4cdf-33b3-5685-82fd-80494a571e9c	dead	t	0	2	bad	1	f	f	2027-01-09 22:53:20.225063+00	\N	\N	\N	\\x00ff	{}	f	f
ordered	16eed700-9a91-527f-b328-7a5799d8139f	dead	t	0	21	bad	1	f	f	2027-01-09 22:53:20.235339+00	\N	\\x6669727374	\\x6b	\\x31	{}	f	f
ordered	90729fc0-d33a-5deb-bcb2-b43e89159b04	dead	t	0	22	held behind an earlier letter of its key	0	f	f	2027-01-09 22:53:20.243079+00	\N	\\x7365636f6e64	\\x6b	\\x32	{"\\\\x63655f74797065","\\\\x70616964"}	t	f
manual	28733e90-7bd4-5154-93ef-6618b193a593	applied	t	0	31	bad	1	f	f	2027-01-09 22:53:20.302201+00	2027-01-09 22:53:20.304274+00	\\x62792068616e64	\N	\N	{}	f	f
undone	c44bace5-2853-5acc-ab0a-84d836b9ef95	requeued	t	0	41	KeyError: price	1	f	f	2027-01-09 22:53:20.33576+00	\N	\\x74616b656e206261636b	\N	\N	{}	f	f
placed	6adc82eb-86e2-55bd-8237-4af552e610f1	requeued	t	0	61	bad	1	f	f	2027-01-09 22:53:20.375455+00	\N	\\x7265646f6e65	\N	\N	{}	f	t
placed	edeb33b4-1ead-5fd1-9b3b-2d318d8f17f4	dead	t	1	51	Lost: Kafka has deleted offsets 51 to 54 after the consumer's last stored position, so their events may be missing. Follow "When Kafka has deleted unread records" in docs/consumers.md, and discard this letter	0	t	f	2027-01-09 22:53:20.385601+00	\N	\N	\N	\N	\N	f	f
sourced	31e3aa74-d413-500a-92fd-9812b0b9d61e	requeued	t	0	71	ID009: "/b" has sent the id "1001", which the consumer has had from another ce_source. Requeue this letter if it is another event, and discard it if it is a repeat	1	f	f	2027-01-09 22:53:20.393176+00	\N	\\x31303031	\N	\N	{"\\\\x63655f6964","\\\\x31303031","\\\\x63655f736f75726365","\\\\x2f62"}	f	f
final	d89565fa-030d-566d-bfe3-b6ac4726f06c	discarded	t	0	81	bad	1	f	f	2027-01-09 22:53:20.399601+00	2027-01-09 22:53:20.401386+00	\\x6a756e6b	\N	\N	{}	f	f
\.
COPY idem.idempotency (principal_id, idempotency_key, request_hash, operation, state, attempt, tries, claim_xid, call_xid, resource_id, created_at, claimed_at, lease_expires_at, call_started_at, call_deadline, dedup_until, yielded, context, retention, unknown_at, unknown_reason, external_ref, verdict, response_status, response_headers, response_body, response_size, response_digest, completed_at, response_expires_at, expires_at, sweep_at) FROM stdin;
p	done	\\xe3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855	pay	COMPLETED	1	0	737	\N	01a2fca7-ff42-7fb9-b749-c505f0efb073	2027-01-09 22:53:18.018499+00	2027-01-09 22:53:18.018499+00	2080-01-01 00:00:00+00	\N	\N	\N	f	\N	\N	\N	\N	\N	\N	201	[["content-type", "application/json"]]	\\x31	1	\N	2027-01-09 22:53:18.027747+00	2080-01-01 00:00:00+00	2080-01-01 00:00:00+00	2080-01-01 00:00:00+00
p	aaaaaaaa-0000-4000-8000-00000000000a	\\xe3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855	pay	COMPLETED	2	0	737	\N	01a2fca7-ff4c-7519-81ea-57d35c4ef7b6	2027-01-09 22:53:18.028231+00	2027-01-09 22:53:18.028231+00	2080-01-01 00:00:00+00	\N	\N	\N	f	\N	\N	\N	\N	\N	\N	201	[["content-type", "application/json"]]	\\x32	1	\N	2027-01-09 22:53:18.028494+00	2080-01-01 00:00:00+00	2080-01-01 00:00:00+00	2080-01-01 00:00:00+00
p	bbbbbbbb-0000-4000-8000-00000000000b	\\xe3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855	pay	COMPLETED	3	0	737	\N	01a2fca7-ff4c-79c2-ba4b-2bff590ee49a	2027-01-09 22:53:18.028577+00	2027-01-09 22:53:18.028577+00	2080-01-01 00:00:00+00	\N	\N	\N	f	\N	\N	\N	\N	\N	\N	201	[["content-type", "application/json"]]	\\x33	1	\N	2027-01-09 22:53:18.028743+00	2080-01-01 00:00:00+00	2080-01-01 00:00:00+00	2080-01-01 00:00:00+00
p	quoted	\\xe3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855	pay	COMPLETED	4	0	737	\N	01a2fca7-ff4c-7d6f-a2bb-1bc7318940f5	2027-01-09 22:53:18.028814+00	2027-01-09 22:53:18.028814+00	2080-01-01 00:00:00+00	\N	\N	\N	f	\N	\N	\N	\N	\N	\N	201	[["content-type", "application/json"]]	\\x34	1	\N	2027-01-09 22:53:18.028932+00	2080-01-01 00:00:00+00	2080-01-01 00:00:00+00	2080-01-01 00:00:00+00
p	padded	\\xe3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855	pay	COMPLETED	5	0	737	\N	01a2fca7-ff4d-7063-9e60-a0edf3326ebb	2027-01-09 22:53:18.028996+00	2027-01-09 22:53:18.028996+00	2080-01-01 00:00:00+00	\N	\N	\N	f	\N	\N	\N	\N	\N	\N	201	[["content-type", "application/json"]]	\\x35	1	\N	2027-01-09 22:53:18.029113+00	2080-01-01 00:00:00+00	2080-01-01 00:00:00+00	2080-01-01 00:00:00+00
p	"h,2"	\\xe3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855	pay	COMPLETED	6	0	737	\N	01a2fca7-ff4d-733c-8e80-d39877079eca	2027-01-09 22:53:18.029178+00	2027-01-09 22:53:18.029178+00	2080-01-01 00:00:00+00	\N	\N	\N	f	\N	\N	\N	\N	\N	\N	201	[["content-type", "application/json"]]	\\x36	1	\N	2027-01-09 22:53:18.02929+00	2080-01-01 00:00:00+00	2080-01-01 00:00:00+00	2080-01-01 00:00:00+00
p	2b7d1f141b0bfd02c423ecb5ae9ba46be407b56d882ed8a0e8d7991ce91785d7	\\xe3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855	pay	COMPLETED	7	0	737	\N	01a2fca7-ff4d-761a-907c-f97026d7bad3	2027-01-09 22:53:18.029348+00	2027-01-09 22:53:18.029348+00	2080-01-01 00:00:00+00	\N	\N	\N	f	\N	\N	\N	\N	\N	\N	201	[["content-type", "application/json"]]	\\x37	1	\N	2027-01-09 22:53:18.029467+00	2080-01-01 00:00:00+00	2080-01-01 00:00:00+00	2080-01-01 00:00:00+00
aaaaaaaa-0000-4000-8000-00000000000a	k	\\xe3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855	pay	COMPLETED	8	0	737	\N	01a2fca7-ff4d-78d2-a20f-4dd90c0563dd	2027-01-09 22:53:18.029528+00	2027-01-09 22:53:18.029528+00	2080-01-01 00:00:00+00	\N	\N	\N	f	\N	\N	\N	\N	\N	\N	201	[["content-type", "application/json"]]	\\x38	1	\N	2027-01-09 22:53:18.029635+00	2080-01-01 00:00:00+00	2080-01-01 00:00:00+00	2080-01-01 00:00:00+00
p	keyed	\\x87d5571c42e50ee87569924568458f0ff7c94f6f3241b6dbe2974030ecfd6761	pay	COMPLETED	9	0	737	\N	01a2fca7-ff4d-7be0-9a41-02d5de63d0bc	2027-01-09 22:53:18.029712+00	2027-01-09 22:53:18.029712+00	2080-01-01 00:00:00+00	\N	\N	\N	f	\N	\N	\N	\N	\N	\N	201	[["content-type", "application/json"]]	\\x39	1	\N	2027-01-09 22:53:18.029817+00	2080-01-01 00:00:00+00	2080-01-01 00:00:00+00	2080-01-01 00:00:00+00
p	running	\\xe3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855	running	IN_PROGRESS	10	0	738	\N	01a2fca7-ff51-71ba-b4c5-ee9bfa771436	2027-01-09 22:53:18.033022+00	2027-01-09 22:53:18.033022+00	2080-01-01 00:00:00+00	\N	\N	\N	f	{"order": 1}	\N	\N	\N	\N	\N	\N	\N	\N	\N	\N	\N	\N	2080-01-01 00:00:00+00	2080-01-01 00:00:00+00
p	stale	\\xe3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855	stale	IN_PROGRESS	12	0	738	\N	01a2fca7-ff51-785b-ad56-abc645e819ce	2027-01-09 22:53:18.033495+00	2027-01-09 22:53:18.033495+00	2020-01-01 00:00:00+00	\N	\N	\N	f	{"order": 1}	\N	\N	\N	\N	\N	\N	\N	\N	\N	\N	\N	\N	2080-01-01 00:00:00+00	2080-01-01 00:00:00+00
p	calling	\\xe3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855	calling	IN_PROGRESS	11	0	738	740	01a2fca7-ff51-76b2-b133-490fc76231d5	2027-01-09 22:53:18.033376+00	2027-01-09 22:53:18.033376+00	2080-01-01 00:00:00+00	2027-01-09 22:53:18.043385+00	2080-01-01 00:00:00+00	\N	f	{"order": 1}	\N	\N	\N	\N	\N	\N	\N	\N	\N	\N	\N	\N	\N	2080-01-01 00:00:00+00
p	yielded	\\xe3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855	yielded	IN_PROGRESS	13	0	738	\N	01a2fca7-ff51-79b2-bf40-9dfc61a27792	2027-01-09 22:53:18.033583+00	2027-01-09 22:53:18.033583+00	2020-01-01 00:00:00+00	\N	\N	\N	t	{"order": 1}	\N	\N	\N	\N	\N	\N	\N	\N	\N	\N	\N	\N	2080-01-01 00:00:00+00	2080-01-01 00:00:00+00
p	unknown	\\xe3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855	unknown	UNKNOWN	14	1	738	740	01a2fca7-ff51-7ba1-aa09-70fd672f614c	2027-01-09 22:53:18.033698+00	2027-01-09 22:53:18.033698+00	2080-01-01 00:00:00+00	2020-01-01 00:00:00+00	2020-01-01 00:00:00+00	\N	f	{"order": 1}	\N	2027-01-09 22:53:18.048364+00	timeout	ref	\N	202	\N	\N	\N	\N	\N	\N	\N	2080-01-01 00:00:00+00
p	cccccccc-0000-4000-8000-00000000000c	\\xe3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855	CCCCCCCC-0000-4000-8000-00000000000C	UNKNOWN	15	1	738	740	01a2fca7-ff51-7d31-a49b-b99943e5b37c	2027-01-09 22:53:18.033802+00	2027-01-09 22:53:18.033802+00	2080-01-01 00:00:00+00	2020-01-01 00:00:00+00	2020-01-01 00:00:00+00	\N	f	{"order": 1}	\N	2027-01-09 22:53:18.048529+00	timeout	ref	\N	202	\N	\N	\N	\N	\N	\N	\N	2080-01-01 00:00:00+00
p	expired	\\xe3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855	expired	COMPLETED	19	0	738	\N	01a2fca7-ff52-7332-9418-aadb8e7d111f	2027-01-09 22:53:18.034172+00	2027-01-09 22:53:18.034172+00	2080-01-01 00:00:00+00	\N	\N	\N	f	{"order": 1}	\N	\N	\N	\N	\N	201	[["content-type", "application/json"]]	\\x78	1	\N	2027-01-09 22:53:18.43023+00	2020-01-01 00:00:00+00	2020-01-01 00:00:00+00	2020-01-01 00:00:00+00
p	resolved	\\xe3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855	resolved	COMPLETED	16	1	738	740	01a2fca7-ff51-7eb4-857c-06fda76e1c34	2027-01-09 22:53:18.033887+00	2027-01-09 22:53:18.033887+00	2080-01-01 00:00:00+00	2020-01-01 00:00:00+00	2020-01-01 00:00:00+00	\N	f	{"order": 1}	\N	2027-01-09 22:53:18.048653+00	timeout	ref	completed	201	[["content-type", "application/json"]]	\\x7265736f6c766564	8	\N	2027-01-09 22:53:18.050539+00	2080-01-01 00:00:00+00	2080-01-01 00:00:00+00	2080-01-01 00:00:00+00
p	large	\\xe3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855	large	COMPLETED	17	0	738	\N	01a2fca7-ff52-702d-b0a7-feab07ae6b7a	2027-01-09 22:53:18.033983+00	2027-01-09 22:53:18.033983+00	2080-01-01 00:00:00+00	\N	\N	\N	f	{"order": 1}	\N	\N	\N	\N	\N	201	[["content-type", "application/json"]]	\N	5000000	\\x03a7bd518f3e4ecac11f2e77f7437928ba5d80ac0b2b26a523d90e7628bfd59b	2027-01-09 22:53:18.156893+00	2080-01-01 00:00:00+00	2080-01-01 00:00:00+00	2080-01-01 00:00:00+00
p	gone	\\xe3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855	gone	COMPLETED	18	0	738	\N	01a2fca7-ff52-71b5-a50a-11288bb7c1a4	2027-01-09 22:53:18.034076+00	2027-01-09 22:53:18.034076+00	2080-01-01 00:00:00+00	\N	\N	\N	f	{"order": 1}	\N	\N	\N	\N	\N	201	[["content-type", "application/json"]]	\\x78	1	\N	2027-01-09 22:53:18.43007+00	2020-01-01 00:00:00+00	2080-01-01 00:00:00+00	2020-01-01 00:00:00+00
p	due	\\x7e6ba4a593a24eaf8476ce9245ed8554	refund	IN_PROGRESS	20	0	763	\N	01a2fca8-07f5-765f-a5f5-bef041a6ec07	2027-01-09 22:53:20.245353+00	2027-01-09 22:53:20.245353+00	2020-01-01 00:00:00+00	\N	\N	\N	t	{"order": 2, "call_key": "82dcf555-b751-57e5-9f00-a18fa4cb9e72"}	9600:00:00	\N	\N	\N	\N	\N	\N	\N	\N	\N	\N	\N	\N	2020-01-01 00:00:00+00
p	delayed	\\x3c42e085ddcf4976b459a80bf01d6e9c	refund	IN_PROGRESS	21	0	763	\N	01a2fca8-07f7-70ba-a8b8-fcbe2477b2ec	2027-01-09 22:53:20.247019+00	2027-01-09 22:53:20.247019+00	2080-01-01 00:00:00+00	\N	\N	\N	t	{"order": 2, "call_key": "646f5f27-3597-5593-bf84-f4d6527a8be9"}	9600:00:00	\N	\N	\N	\N	\N	\N	\N	\N	\N	\N	\N	\N	2080-01-01 00:00:00+00
p	cancelled	\\x02b3f530517346fd9990c2318970b478	sms	COMPLETED	23	0	765	\N	01a2fca8-0801-71b1-84d6-cabdd8c3a43b	2027-01-09 22:53:20.257035+00	2027-01-09 22:53:20.257035+00	2080-01-01 00:00:00+00	\N	\N	\N	t	{"to": 1}	9600:00:00	\N	\N	\N	\N	410	[["content-type", "application/problem+json"]]	\\x7b227469746c65223a2243616e63656c6c656420627920616e206f70657261746f72222c22737461747573223a3431307d	49	\N	2027-01-09 22:53:20.266404+00	2080-01-01 00:00:00+00	2080-01-01 00:00:00+00	2080-01-01 00:00:00+00
p	retried	\\x06ccf3d0bb414e3f907639d92e6ef379	sms	IN_PROGRESS	27	0	770	\N	01a2fca8-0802-7428-934c-1a08b526299d	2027-01-09 22:53:20.258193+00	2027-01-09 22:53:20.272085+00	2020-01-01 00:00:00+00	\N	\N	\N	t	{"to": 1}	9600:00:00	\N	\N	\N	\N	\N	\N	\N	\N	\N	\N	\N	\N	2080-01-01 00:00:00+00
p	deferred	\\xc0f9779aa43f4d478269ae3e9742d39b	sms	IN_PROGRESS	25	0	767	\N	01a2fca8-07ff-7c60-9960-a3e70b835dce	2027-01-09 22:53:20.255623+00	2027-01-09 22:53:20.272085+00	2080-01-01 00:00:00+00	\N	\N	\N	t	{"to": 1}	9600:00:00	2027-01-09 22:53:20.285376+00	HTTP 401	\N	\N	\N	\N	\N	\N	\N	\N	\N	\N	2080-01-01 00:00:00+00
erased	k	\\xe3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855	mail	COMPLETED	28	0	790	\N	01a2fca8-0894-7367-a69f-fc433503a570	2027-01-09 22:53:20.40416+00	2027-01-09 22:53:20.40416+00	2027-01-09 22:53:50.40416+00	\N	\N	\N	f	{"call_key": "c", "idem_erased": true}	\N	\N	\N	\N	\N	201	[]	\N	4	\N	2027-01-09 22:53:20.404374+00	2080-01-01 00:00:00+00	2080-01-01 00:00:00+00	2080-01-01 00:00:00+00
\.
COPY idem.inbox_22 (consumer, event_id, slot, applied_at, source_hash) FROM stdin;
c	016f5e66-e800-7000-8000-000000000001	22	2020-01-01 00:00:00+00	\N
\.
COPY idem.inbox_64 (consumer, event_id, slot, applied_at, source_hash) FROM stdin;
c	78afc533-62d4-5132-aca4-21e31673a94e	64	2020-01-01 00:00:00+00	\N
c	0190aaaa-bbbb-4ccc-8ddd-eeeeffff0001	64	2020-01-01 00:00:00+00	\N
manual	28733e90-7bd4-5154-93ef-6618b193a593	64	2027-01-09 22:53:20.306502+00	\N
sourced	31e3aa74-d413-500a-92fd-a7601cc071b2	64	2027-01-09 22:53:20.386899+00	\\x6a50dc858413
\.
COPY idem.inbox_attempt (consumer, event_id, attempts, retry_at) FROM stdin;
c	ec664605-6d96-56aa-ae68-0e60b6296fb3	1	2027-01-09 22:53:21.223192+00
\.
COPY idem.inbox_position (consumer, kafka_group, topic, kafka_partition, next_offset, last_offset, last_record, redo_until, server) FROM stdin;
placed	g	t	0	60	59	\\x31353737383336383030303030206c617374	70	after the failover
placed	g	t	1	55	\N	\N	0	after the failover
\.
COPY idem.installation (database, installed_at, published, recovery, restored_at, outage_at, calls_held, retentions) FROM stdin;
16384	2027-01-09 22:53:15.270551+00	f		\N	\N	f	{"event_retention": "3d", "inbox_retention": "15d", "record_retention": "3d", "response_retention": "3d"}
\.
COPY idem.outbox_22 (seq, event_id, topic, partition_key, aggregate_type, aggregate_id, event_type, payload, payload_bytes, headers, created_at, slot, published_at, kafka_partition, kafka_offset, attempts, parked_at, last_error) FROM stdin;
3	01a2fca8-077b-7771-ba70-2f329d88c93b	t	a	\N	\N	published	1	\N	\N	2020-01-01 00:00:00+00	22	2020-01-01 00:00:00+00	\N	\N	0	\N	\N
\.
COPY idem.outbox_23 (seq, event_id, topic, partition_key, aggregate_type, aggregate_id, event_type, payload, payload_bytes, headers, created_at, slot, published_at, kafka_partition, kafka_offset, attempts, parked_at, last_error) FROM stdin;
5	01a2fca8-077c-778c-bacc-c4ba68d385bc	t	c	\N	\N	parked	3	\N	\N	2020-01-02 00:00:00+00	23	\N	\N	\N	0	2020-01-02 00:00:00+00	\N
\.
COPY idem.outbox_24 (seq, event_id, topic, partition_key, aggregate_type, aggregate_id, event_type, payload, payload_bytes, headers, created_at, slot, published_at, kafka_partition, kafka_offset, attempts, parked_at, last_error) FROM stdin;
6	01a2fca8-077c-7e99-8822-925d57df0b0b	t	d	\N	\N	waiting.old	4	\N	\N	2020-01-03 00:00:00+00	24	\N	\N	\N	0	\N	\N
\.
COPY idem.outbox_27 (seq, event_id, topic, partition_key, aggregate_type, aggregate_id, event_type, payload, payload_bytes, headers, created_at, slot, published_at, kafka_partition, kafka_offset, attempts, parked_at, last_error) FROM stdin;
1	01a2fca8-0774-7f6b-ae70-b71153eedc32	t	k	\N	\N	waiting	{"n": 1}	\N	\N	2027-01-09 22:53:20.118937+00	27	\N	\N	\N	0	\N	\N
2	01a2fca8-077a-77fb-9aa5-1dc6adb74423	t	\N	\N	\N	waiting.bytes	\N	\\x0001	\N	2027-01-09 22:53:20.122598+00	27	\N	\N	\N	0	\N	\N
7	01a2fca8-077d-7b10-93fc-8af957487bbe	paused	k	\N	\N	paused	7	\N	\N	2027-01-09 22:53:20.125767+00	27	\N	\N	\N	0	\N	\N
\.
COPY idem.outbox_54 (seq, event_id, topic, partition_key, aggregate_type, aggregate_id, event_type, payload, payload_bytes, headers, created_at, slot, published_at, kafka_partition, kafka_offset, attempts, parked_at, last_error) FROM stdin;
4	01a2fca8-077c-715b-8d7a-8a026e2f3b61	t	b	\N	\N	published	2	\N	\N	2020-02-02 00:00:00+00	54	2020-02-02 00:00:00+00	\N	\N	0	\N	\N
\.
COPY idem.outbox_once (once_key, event_id, digest, expires_at) FROM stdin;
once	01a2fca8-0774-7f6b-ae70-b71153eedc32	\\x6350085ae604beb8043d714affa8974a9c275274b267cca1cc418060f92c5cbd	2080-01-01 00:00:00+00
\.
COPY idem.resolution (resolution_id, principal_id, idempotency_key, attempt, verdict, evidence, response_status, resolved_by, resolved_at, reason, taken_until) FROM stdin;
1	p	resolved	16	completed	{"seen": true}	201	postgres	2027-01-09 22:53:18.050539+00	\N	\N
2	\N	\N	\N	paused	{"topic": "paused"}	\N	postgres	2027-01-09 22:53:20.16572+00	maintenance	\N
3	\N	\N	\N	requeued	{"letters": ["806ac701-8f0e-518c-ba85-20e54ca91c95"], "consumer": "c"}	\N	postgres	2027-01-09 22:53:20.222859+00	fixed	\N
4	p	cancelled	23	discarded	{}	410	postgres	2027-01-09 22:53:20.266626+00	wrong recipient	\N
5	p	retried	26	requeued	{"ticket": 1}	\N	postgres	2027-01-09 22:53:20.295433+00	HTTP 503	\N
6	\N	\N	\N	discarded	{"letters": ["28733e90-7bd4-5154-93ef-6618b193a593"], "consumer": "manual", "applied_by_hand": true}	\N	postgres	2027-01-09 22:53:20.307035+00	applied with psql	\N
7	\N	\N	\N	discarded	{"letters": ["c44bace5-2853-5acc-ab0a-84d836b9ef95"], "consumer": "undone"}	\N	postgres	2027-01-09 22:53:20.353167+00	by mistake	\N
8	\N	\N	\N	requeued	{"letters": ["c44bace5-2853-5acc-ab0a-84d836b9ef95"], "consumer": "undone", "never_applied": {"ticket": 2}}	\N	postgres	2027-01-09 22:53:20.359034+00	\N	\N
9	\N	\N	\N	requeued	{"letters": ["6adc82eb-86e2-55bd-8237-4af552e610f1"], "consumer": "placed"}	\N	postgres	2027-01-09 22:53:20.380431+00	fixed	\N
10	\N	\N	\N	requeued	{"letters": ["31e3aa74-d413-500a-92fd-9812b0b9d61e"], "consumer": "sourced"}	\N	postgres	2027-01-09 22:53:20.395125+00	another event	\N
11	\N	\N	\N	discarded	{"letters": ["d89565fa-030d-566d-bfe3-b6ac4726f06c"], "consumer": "final"}	\N	postgres	2027-01-09 22:53:20.401574+00	a test	\N
12	erased	\N	\N	erased	{"records": 1}	\N	postgres	2027-01-09 22:53:20.406092+00	asked for it	\N
\.
COPY idem.topic (topic, on_failure, timestamp_type, max_in_flight_per_key, partitioner) FROM stdin;
t	skip	send	0	crc32
\.
COPY idem.topic_partitions (topic, used, available) FROM stdin;
grown	3	6
\.
COPY public.finished (key, principal, hash, n) FROM stdin;
done	p	\\xe3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855	1
AAAAAAAA-0000-4000-8000-00000000000A	p	\\xe3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855	2
BbBbBbBb-0000-4000-8000-00000000000b	p	\\xe3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855	3
"quoted"	p	\\xe3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855	4
 padded 	p	\\xe3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855	5
"h,2"	p	\\xe3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855	6
2b7d1f141b0bfd02c423ecb5ae9ba46be407b56d882ed8a0e8d7991ce91785d7	p	\\xe3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855	7
k	AAAAAAAA-0000-4000-8000-00000000000A	\\xe3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855	8
keyed	p	\\x87d5571c42e50ee87569924568458f0ff7c94f6f3241b6dbe2974030ecfd6761	9
\.
COPY public.held (key, attempt) FROM stdin;
running	10
calling	11
stale	12
yielded	13
unknown	14
CCCCCCCC-0000-4000-8000-00000000000C	15
resolved	16
large	17
gone	18
expired	19
\.
SELECT pg_catalog.setval('idem.attempt', 28, true);
SELECT pg_catalog.setval('idem.outbox_seq', 7, true);
SELECT pg_catalog.setval('idem.resolution_resolution_id_seq', 12, true);
SELECT pg_catalog.setval('public.finished_n_seq', 9, true);
GRANT USAGE ON SCHEMA idem TO shop_app;
GRANT USAGE ON SCHEMA idem TO shop_consumer;
GRANT USAGE ON SCHEMA idem TO shop_operator;
GRANT USAGE ON SCHEMA idem TO shop_support;
GRANT ALL ON TYPE idem.id TO shop_app;
GRANT ALL ON TYPE idem.id TO shop_consumer;
GRANT ALL ON TYPE idem.id TO shop_operator;
GRANT ALL ON TYPE idem.id TO shop_support;
GRANT ALL ON FUNCTION public.inbox_apply(consumer text, event_id text) TO shop_consumer;
GRANT ALL ON FUNCTION public.inbox_apply_many(consumer text, event_ids text[]) TO shop_consumer;
GRANT ALL ON FUNCTION public.idem_claim_stale(operation text, max_rows integer, lease interval, OUT principal_id text, OUT idempotency_key text, OUT outcome text, OUT run boolean, OUT changed boolean, OUT attempt bigint, OUT resource_id uuid, OUT call_deadline timestamp with time zone, OUT context jsonb, OUT retry_after integer, OUT expires_at timestamp with time zone, OUT status integer, OUT headers jsonb, OUT body bytea) TO shop_app;
GRANT ALL ON FUNCTION public.idem_claim_stale(operation text, max_rows integer, lease interval, OUT principal_id text, OUT idempotency_key text, OUT outcome text, OUT run boolean, OUT changed boolean, OUT attempt bigint, OUT resource_id uuid, OUT call_deadline timestamp with time zone, OUT context jsonb, OUT retry_after integer, OUT expires_at timestamp with time zone, OUT status integer, OUT headers jsonb, OUT body bytea) TO shop_operator;
GRANT ALL ON FUNCTION public.idem_complete(principal_id idem.id, idempotency_key idem.id, attempt bigint, status integer, body bytea, headers jsonb, retention interval) TO shop_app;
GRANT ALL ON FUNCTION public.idem_mark_unknown(principal_id idem.id, idempotency_key idem.id, attempt bigint, reason text, external_ref text, status integer) TO shop_app;
GRANT ALL ON FUNCTION public.idem_pause(topic text, reason text) TO shop_operator;
GRANT ALL ON FUNCTION public.idem_try_insert(principal_id idem.id, idempotency_key idem.id, request_hash bytea, operation text, lease interval, call_timeout interval, dedup_window interval, context jsonb, also_accept bytea[], retention interval) TO shop_app;
GRANT ALL ON FUNCTION public.idem_yield(principal_id idem.id, idempotency_key idem.id, attempt bigint) TO shop_app;
GRANT SELECT ON TABLE idem.paused TO shop_operator;
GRANT SELECT ON TABLE idem.paused TO shop_support;
GRANT ALL ON FUNCTION idem.extra_rights() TO shop_operator;
GRANT ALL ON FUNCTION idem.hash_hmac(key_id text, message bytea) TO shop_app;
GRANT ALL ON FUNCTION idem.hash_key_add(key_id text) TO shop_operator;
GRANT ALL ON FUNCTION idem.hash_key_retire(key_id text) TO shop_operator;
GRANT ALL ON FUNCTION idem.outbox_next_seq() TO shop_app;
GRANT ALL ON FUNCTION idem.outbox_slot() TO shop_app;
GRANT ALL ON FUNCTION idem.outbox_valid(seq bigint, slot smallint, published_at timestamp with time zone, parked_at timestamp with time zone, topic text, partition_key text, aggregate_type text, aggregate_id text, event_type text, payload jsonb, payload_bytes bytea, headers jsonb) TO shop_app;
GRANT ALL ON FUNCTION public.idem_uuid7() TO shop_app;
GRANT SELECT ON TABLE idem.outbox TO shop_operator;
GRANT INSERT(event_id) ON TABLE idem.outbox TO shop_app;
GRANT INSERT(topic) ON TABLE idem.outbox TO shop_app;
GRANT INSERT(partition_key) ON TABLE idem.outbox TO shop_app;
GRANT INSERT(aggregate_type) ON TABLE idem.outbox TO shop_app;
GRANT INSERT(aggregate_id) ON TABLE idem.outbox TO shop_app;
GRANT INSERT(event_type) ON TABLE idem.outbox TO shop_app;
GRANT INSERT(payload) ON TABLE idem.outbox TO shop_app;
GRANT INSERT(payload_bytes) ON TABLE idem.outbox TO shop_app;
GRANT INSERT(headers) ON TABLE idem.outbox TO shop_app;
GRANT INSERT(created_at) ON TABLE idem.outbox TO shop_app;
GRANT ALL ON FUNCTION idem.kafka_topic_valid(topic text) TO shop_operator;
GRANT ALL ON FUNCTION idem.kept_leaves(OUT outbox integer, OUT inbox integer) TO shop_operator;
GRANT ALL ON FUNCTION idem.kept_leaves(OUT outbox integer, OUT inbox integer) TO shop_support;
GRANT ALL ON FUNCTION idem.letter_cause(error text, held boolean) TO shop_operator;
GRANT ALL ON FUNCTION idem.letter_cause(error text, held boolean) TO shop_support;
GRANT SELECT,DELETE ON TABLE idem.inbox_position TO shop_operator;
GRANT SELECT ON TABLE idem.resolution TO shop_operator;
GRANT ALL ON FUNCTION idem.outbox_parked(OUT topic text, OUT events bigint, OUT since timestamp with time zone) TO shop_operator;
GRANT ALL ON FUNCTION idem.outbox_parked(OUT topic text, OUT events bigint, OUT since timestamp with time zone) TO shop_support;
GRANT ALL ON FUNCTION idem.outbox_waiting(OUT waiting bigint, OUT oldest timestamp with time zone, OUT seen_at timestamp with time zone) TO shop_operator;
GRANT ALL ON FUNCTION idem.outbox_waiting(OUT waiting bigint, OUT oldest timestamp with time zone, OUT seen_at timestamp with time zone) TO shop_support;
GRANT ALL ON FUNCTION idem.readable(bytes bytea) TO shop_operator;
GRANT ALL ON FUNCTION idem.readable(bytes bytea) TO shop_support;
GRANT SELECT ON TABLE idem.idempotency TO shop_operator;
GRANT SELECT ON TABLE idem.unresolved TO shop_operator;
GRANT ALL ON FUNCTION idem.relay_figures(OUT name text, OUT label text, OUT value double precision) TO shop_operator;
GRANT ALL ON FUNCTION idem.relay_figures(OUT name text, OUT label text, OUT value double precision) TO shop_support;
GRANT ALL ON FUNCTION idem.relay_state(OUT pid integer, OUT state text, OUT hint text, OUT brokers text, OUT librdkafka text, OUT started_at timestamp with time zone, OUT in_flight bigint, OUT published bigint, OUT failed bigint, OUT last_published_at timestamp with time zone, OUT last_error text, OUT last_error_at timestamp with time zone, OUT unmarked bigint, OUT window_rows bigint, OUT trying_keys bigint, OUT held_keys bigint, OUT stopped_topics bigint, OUT parked bigint, OUT rebuilds bigint, OUT order_violations bigint) TO shop_operator;
GRANT ALL ON FUNCTION idem.relay_state(OUT pid integer, OUT state text, OUT hint text, OUT brokers text, OUT librdkafka text, OUT started_at timestamp with time zone, OUT in_flight bigint, OUT published bigint, OUT failed bigint, OUT last_published_at timestamp with time zone, OUT last_error text, OUT last_error_at timestamp with time zone, OUT unmarked bigint, OUT window_rows bigint, OUT trying_keys bigint, OUT held_keys bigint, OUT stopped_topics bigint, OUT parked bigint, OUT rebuilds bigint, OUT order_violations bigint) TO shop_support;
GRANT ALL ON FUNCTION idem.relay_stopped(OUT topic text, OUT cause text, OUT since timestamp with time zone, OUT next_try timestamp with time zone) TO shop_operator;
GRANT ALL ON FUNCTION idem.relay_stopped(OUT topic text, OUT cause text, OUT since timestamp with time zone, OUT next_try timestamp with time zone) TO shop_support;
GRANT ALL ON FUNCTION public.idem_key(header idem.id) TO shop_app;
GRANT ALL ON FUNCTION idem.test_end_lease(principal_id idem.id, idempotency_key idem.id) TO shop_app;
GRANT ALL ON FUNCTION idem.test_events() TO shop_app;
GRANT SELECT ON TABLE idem.dead_letter TO shop_operator;
GRANT SELECT ON TABLE idem.inbox TO shop_operator;
GRANT SELECT ON TABLE idem.inbox_attempt TO shop_operator;
GRANT SELECT ON TABLE idem.inbox_forgotten TO shop_operator;
GRANT SELECT ON TABLE idem.outbox_once TO shop_operator;
GRANT ALL ON FUNCTION idem.test_reset() TO shop_app;
GRANT ALL ON FUNCTION idem.test_reset() TO shop_consumer;
GRANT ALL ON FUNCTION public.idem_before_call(principal_id idem.id, idempotency_key idem.id, attempt bigint, timeout interval, dedup_window interval) TO shop_app;
GRANT ALL ON FUNCTION public.idem_call_key(namespace text, principal_id idem.id, idempotency_key idem.id, request_hash bytea) TO shop_app;
GRANT ALL ON FUNCTION public.idem_cancel(principal_id idem.id, idempotency_key idem.id, reason text) TO shop_operator;
GRANT ALL ON FUNCTION public.idem_canonical(body bytea, mode text) TO shop_app;
GRANT ALL ON FUNCTION public.idem_canonical(body jsonb, mode text) TO shop_app;
GRANT ALL ON FUNCTION public.idem_canonical(body text, mode text) TO shop_app;
GRANT ALL ON FUNCTION public.idem_claim_due(operation text, INOUT bookmark jsonb, OUT principal_id text, OUT idempotency_key text, OUT outcome text, OUT run boolean, OUT changed boolean, OUT attempt bigint, OUT resource_id uuid, OUT call_deadline timestamp with time zone, OUT context jsonb, OUT retry_after integer, OUT expires_at timestamp with time zone, OUT status integer, OUT headers jsonb, OUT body bytea) TO shop_app;
GRANT ALL ON FUNCTION public.idem_claim_newest(operation text) TO shop_app;
GRANT ALL ON FUNCTION public.idem_complete(principal_id idem.id, idempotency_key idem.id, attempt bigint, status integer, body jsonb, headers jsonb, retention interval) TO shop_app;
GRANT ALL ON FUNCTION public.idem_complete(principal_id idem.id, idempotency_key idem.id, attempt bigint, status integer, body text, headers jsonb, retention interval) TO shop_app;
GRANT ALL ON FUNCTION public.idem_confirm(principal_id idem.id, idempotency_key idem.id, attempt bigint) TO shop_app;
GRANT ALL ON FUNCTION public.idem_copy_reason() TO shop_app;
GRANT ALL ON FUNCTION public.idem_copy_reason() TO shop_operator;
GRANT ALL ON FUNCTION public.idem_defer(principal_id idem.id, idempotency_key idem.id, attempt bigint, reason text, delay interval, max_delay interval, not_sent boolean) TO shop_app;
GRANT ALL ON FUNCTION public.idem_discard(event_id uuid, topic text, key idem.id, reason text, dry_run boolean, expected bigint) TO shop_operator;
GRANT ALL ON FUNCTION public.idem_erase(principal_id idem.id, reason text, dry_run boolean) TO shop_operator;
GRANT ALL ON FUNCTION public.idem_event_id(namespace uuid, name text) TO shop_app;
GRANT ALL ON FUNCTION public.idem_event_id(namespace uuid, name text) TO shop_consumer;
GRANT ALL ON FUNCTION public.idem_find_events(key idem.id) TO shop_operator;
GRANT ALL ON FUNCTION public.idem_find_events(key idem.id) TO shop_support;
GRANT ALL ON FUNCTION public.idem_hash(body bytea, mode text) TO shop_app;
GRANT ALL ON FUNCTION public.idem_hash(body jsonb, mode text) TO shop_app;
GRANT ALL ON FUNCTION public.idem_hash(body text, mode text) TO shop_app;
GRANT ALL ON FUNCTION public.idem_health(max_age interval, each_topic boolean) TO shop_operator;
GRANT ALL ON FUNCTION public.idem_health(max_age interval, each_topic boolean) TO shop_support;
GRANT ALL ON FUNCTION public.idem_http_problem(code text) TO shop_app;
GRANT ALL ON FUNCTION public.idem_list_unknown(operation text) TO shop_app;
GRANT ALL ON FUNCTION public.idem_lookup(principal_id idem.id, idempotency_key idem.id) TO shop_app;
GRANT ALL ON FUNCTION public.idem_lookup(principal_id idem.id, idempotency_key idem.id) TO shop_operator;
GRANT ALL ON FUNCTION public.idem_move_keys(topic text) TO shop_operator;
GRANT ALL ON FUNCTION public.idem_pending_events() TO shop_operator;
GRANT ALL ON FUNCTION public.idem_pending_events() TO shop_support;
GRANT ALL ON FUNCTION public.idem_renew(principal_id idem.id, idempotency_key idem.id, attempt bigint, lease interval) TO shop_app;
GRANT ALL ON FUNCTION public.idem_request_hash(method text, path text, body bytea, include text[], exclude text[], optional text[], mode text) TO shop_app;
GRANT ALL ON FUNCTION public.idem_request_hash(method text, path text, body jsonb, include text[], exclude text[], optional text[], mode text) TO shop_app;
GRANT ALL ON FUNCTION public.idem_request_hash(method text, path text, body text, include text[], exclude text[], optional text[], mode text) TO shop_app;
GRANT ALL ON FUNCTION public.idem_request_hmac(key_id text, method text, path text, body bytea, include text[], exclude text[], optional text[], mode text) TO shop_app;
GRANT ALL ON FUNCTION public.idem_request_hmac(key_id text, method text, path text, body jsonb, include text[], exclude text[], optional text[], mode text) TO shop_app;
GRANT ALL ON FUNCTION public.idem_request_hmac(key_id text, method text, path text, body text, include text[], exclude text[], optional text[], mode text) TO shop_app;
GRANT ALL ON FUNCTION public.idem_requeue(event_id uuid, topic text, key idem.id, reason text, dry_run boolean, expected bigint) TO shop_operator;
GRANT ALL ON FUNCTION public.idem_resend(event_id uuid, topic text, key idem.id, since timestamp with time zone, until timestamp with time zone, reason text, dry_run boolean, expected bigint) TO shop_operator;
GRANT ALL ON FUNCTION public.idem_resolve(principal_id idem.id, idempotency_key idem.id, verdict text, evidence jsonb, status integer, body bytea, headers jsonb) TO shop_operator;
GRANT ALL ON FUNCTION public.idem_resolve(principal_id idem.id, idempotency_key idem.id, verdict text, evidence jsonb, status integer, body jsonb, headers jsonb) TO shop_operator;
GRANT ALL ON FUNCTION public.idem_resolve(principal_id idem.id, idempotency_key idem.id, verdict text, evidence jsonb, status integer, body text, headers jsonb) TO shop_operator;
GRANT ALL ON FUNCTION public.idem_resume(topic text) TO shop_operator;
GRANT ALL ON FUNCTION public.idem_retry(principal_id idem.id, idempotency_key text, operation text, since timestamp with time zone, until timestamp with time zone, unknown_reason text, evidence jsonb, dry_run boolean, expected bigint) TO shop_operator;
GRANT ALL ON FUNCTION public.idem_schedule(principal_id idem.id, idempotency_key idem.id, operation text, context jsonb, delay interval, retention interval, namespace text) TO shop_app;
GRANT ALL ON FUNCTION public.idem_step_key(saga idem.id, step text, generation integer) TO shop_app;
GRANT ALL ON FUNCTION public.idem_sweep(max_rows integer, OUT records bigint, OUT responses bigint, OUT more boolean) TO shop_operator;
GRANT ALL ON PROCEDURE public.idem_sweep(INOUT records bigint, INOUT responses bigint, INOUT events bigint, INOUT event_ids bigint, INOUT once_keys bigint, INOUT kept_leaves bigint) TO shop_operator;
GRANT ALL ON FUNCTION public.idem_take_unresolved(max_rows integer, lease interval) TO shop_operator;
GRANT ALL ON FUNCTION public.idem_trace(principal_id idem.id) TO shop_operator;
GRANT ALL ON FUNCTION public.idem_trace(principal_id idem.id) TO shop_support;
GRANT ALL ON FUNCTION public.idem_trace_event(event_id idem.id) TO shop_operator;
GRANT ALL ON FUNCTION public.idem_trace_event(event_id idem.id) TO shop_support;
GRANT ALL ON FUNCTION public.idem_try_insert_many(principal_id idem.id, idempotency_keys idem.id[], request_hashes bytea[], operation text, lease interval, call_timeout interval, dedup_window interval, context jsonb, also_accept bytea[], retention interval, OUT ord integer, OUT idempotency_key text, OUT outcome text, OUT run boolean, OUT changed boolean, OUT attempt bigint, OUT resource_id uuid, OUT call_deadline timestamp with time zone, OUT claim_context jsonb, OUT retry_after integer, OUT expires_at timestamp with time zone, OUT status integer, OUT headers jsonb, OUT body bytea) TO shop_app;
GRANT ALL ON FUNCTION public.idem_unschedule(principal_id idem.id, idempotency_key idem.id, operation text) TO shop_app;
GRANT ALL ON FUNCTION public.idem_withdraw(principal_id idem.id, idempotency_key idem.id, reason text, evidence jsonb) TO shop_operator;
GRANT ALL ON FUNCTION public.idem_yield(principal_id idem.id, idempotency_key idem.id, attempt bigint, delay interval) TO shop_app;
GRANT ALL ON FUNCTION public.inbox_server() TO shop_consumer;
GRANT ALL ON FUNCTION public.inbox_advance(consumer text, kafka_group text, topic text, kafka_partition integer, server text, next_offset bigint, last_offset bigint, last_record bytea) TO shop_consumer;
GRANT ALL ON FUNCTION public.inbox_apply(consumer text, event_id idem.id) TO shop_consumer;
GRANT ALL ON FUNCTION public.inbox_apply_many(consumer idem.id, event_ids idem.id[]) TO shop_consumer;
GRANT ALL ON FUNCTION public.inbox_apply_ordered(consumer text, event_ids bytea[], topics text[], keys bytea[]) TO shop_consumer;
GRANT ALL ON FUNCTION public.inbox_apply_ordered(consumer text, event_ids bytea[], topics text[], keys bytea[], sources bytea[]) TO shop_consumer;
GRANT ALL ON FUNCTION public.inbox_copy_reason() TO shop_consumer;
GRANT ALL ON FUNCTION public.inbox_copy_reason() TO shop_operator;
GRANT ALL ON FUNCTION public.inbox_discard(consumer text, event_id idem.id, topic text, reason text, dry_run boolean, expected bigint) TO shop_operator;
GRANT ALL ON FUNCTION public.inbox_fail(consumer text, topic text, kafka_partition integer, kafka_offset bigint, error text, event_id bytea, key bytea, value bytea, headers bytea[], max_attempts integer, mask text[], OUT dead boolean, OUT retry_after interval) TO shop_consumer;
GRANT ALL ON FUNCTION public.inbox_hold(consumer text, topic text, kafka_partition integer, kafka_offset bigint, event_id bytea, key bytea, value bytea, headers bytea[], mask text[]) TO shop_consumer;
GRANT ALL ON FUNCTION public.inbox_is_draining(consumer text, topic text, keys bytea[]) TO shop_consumer;
GRANT ALL ON FUNCTION public.inbox_mark_applied(consumer text, event_id idem.id, reason text) TO shop_operator;
GRANT ALL ON FUNCTION public.inbox_redo(event_id bytea, source bytea) TO shop_consumer;
GRANT ALL ON FUNCTION public.inbox_replaced(consumer text, kafka_group text, topic text, kafka_partition integer) TO shop_consumer;
GRANT ALL ON FUNCTION public.inbox_requeue(consumer text, event_id idem.id, topic text, reason text, evidence jsonb, dry_run boolean, expected bigint) TO shop_operator;
GRANT ALL ON FUNCTION public.inbox_start(consumer text, kafka_group text, topic text, kafka_partition integer, group_offset bigint, oldest bigint, end_offset bigint) TO shop_consumer;
GRANT ALL ON FUNCTION public.inbox_take(consumer text) TO shop_consumer;
GRANT ALL ON FUNCTION public.inbox_take_after(consumer text, topics text[], except_ids bytea[], last_topic text, last_partition integer) TO shop_consumer;
GRANT ALL ON FUNCTION public.inbox_take_from(consumer text, topics text[], except_ids bytea[]) TO shop_consumer;
GRANT ALL ON FUNCTION public.outbox_emit(topic text, key idem.id, event_type text, payload jsonb, headers jsonb, once_key text, aggregate_type text, aggregate_id idem.id, payload_bytes bytea, ordered boolean) TO shop_app;
GRANT ALL ON FUNCTION public.outbox_emit(topic text, key text, event_type text, payload jsonb, headers jsonb, once_key text, aggregate_type text, aggregate_id text, payload_bytes bytea, ordered boolean) TO shop_app;
GRANT REFERENCES(application) ON TABLE idem.granted_kinds TO shop_app;
GRANT REFERENCES(consumer) ON TABLE idem.granted_kinds TO shop_consumer;
GRANT REFERENCES(operator) ON TABLE idem.granted_kinds TO shop_operator;
GRANT REFERENCES(support) ON TABLE idem.granted_kinds TO shop_support;
GRANT SELECT ON TABLE idem.hash_keys TO shop_operator;
GRANT SELECT ON TABLE idem.topic_partitions TO shop_operator;
GRANT SELECT ON TABLE idem.relay_status TO shop_operator;
GRANT SELECT ON TABLE idem.relay_status TO shop_support;
GRANT SELECT ON TABLE idem.stopped_topics TO shop_operator;
GRANT SELECT ON TABLE idem.stopped_topics TO shop_support;
GRANT SELECT ON TABLE idem.metrics TO shop_operator;
GRANT SELECT ON TABLE idem.metrics TO shop_support;
GRANT SELECT ON TABLE idem.open_letters TO shop_operator;
GRANT SELECT(consumer) ON TABLE idem.open_letters TO shop_support;
GRANT SELECT(event_id) ON TABLE idem.open_letters TO shop_support;
GRANT SELECT(state) ON TABLE idem.open_letters TO shop_support;
GRANT SELECT(held) ON TABLE idem.open_letters TO shop_support;
GRANT SELECT(cause) ON TABLE idem.open_letters TO shop_support;
GRANT SELECT(topic) ON TABLE idem.open_letters TO shop_support;
GRANT SELECT(event_type) ON TABLE idem.open_letters TO shop_support;
GRANT SELECT(key) ON TABLE idem.open_letters TO shop_support;
GRANT SELECT(created_at) ON TABLE idem.open_letters TO shop_support;
GRANT SELECT(attempts) ON TABLE idem.open_letters TO shop_support;
GRANT SELECT(kafka_partition) ON TABLE idem.open_letters TO shop_support;
GRANT SELECT(kafka_offset) ON TABLE idem.open_letters TO shop_support;
GRANT SELECT,INSERT,DELETE,UPDATE ON TABLE idem.topic TO shop_operator;
GRANT SELECT ON TABLE public.finished TO PUBLIC;
GRANT SELECT ON TABLE public.held TO PUBLIC;
