# Queries of idem for postgres_exporter: --extend.query-path=/etc/prometheus/idem.yaml
#
# All figures come from the view idem.metrics, which says what each of them counts.

idem:
  query: |
    SELECT labels->>'database' AS database,
      max(value) FILTER (WHERE name = 'idem_relay_stalled_seconds') AS relay_stalled_seconds,
      max(value) FILTER (WHERE name = 'idem_relay_paused') AS relay_paused,
      max(value) FILTER (WHERE name = 'idem_relay_stopped_topics') AS relay_stopped_topics,
      max(value) FILTER (WHERE name = 'idem_relay_held_keys') AS relay_held_keys,
      max(value) FILTER (WHERE name = 'idem_relay_rebuilds_total') AS relay_rebuilds_total,
      max(value) FILTER (WHERE name = 'idem_relay_program_failures_total') AS relay_program_failures_total,
      max(value) FILTER (WHERE name = 'idem_relay_offset_regressions_total') AS relay_offset_regressions_total,
      max(value) FILTER (WHERE name = 'idem_relay_order_violations_total') AS relay_order_violations_total,
      max(value) FILTER (WHERE name = 'idem_outbox_waiting_rows') AS outbox_waiting_rows,
      max(value) FILTER (WHERE name = 'idem_outbox_oldest_seconds') AS outbox_oldest_seconds,
      max(value) FILTER (WHERE name = 'idem_outbox_in_flight_rows') AS outbox_in_flight_rows,
      max(value) FILTER (WHERE name = 'idem_outbox_in_flight_bytes') AS outbox_in_flight_bytes,
      max(value) FILTER (WHERE name = 'idem_outbox_published_total') AS outbox_published_total,
      max(value) FILTER (WHERE name = 'idem_outbox_parked_rows') AS outbox_parked_rows,
      max(value) FILTER (WHERE name = 'idem_outbox_all_held') AS outbox_all_held,
      max(value) FILTER (WHERE name = 'idem_outbox_missed_rows') AS outbox_missed_rows,
      max(value) FILTER (WHERE name = 'idem_inbox_dead_letters') AS inbox_dead_letters,
      max(value) FILTER (WHERE name = 'idem_records_unknown') AS records_unknown,
      max(value) FILTER (WHERE name = 'idem_records_oldest_unknown_seconds') AS records_oldest_unknown_seconds,
      max(value) FILTER (WHERE name = 'idem_calls_overdue_seconds') AS calls_overdue_seconds,
      max(value) FILTER (WHERE name = 'idem_calls_failing_seconds') AS calls_failing_seconds,
      max(value) FILTER (WHERE name = 'idem_records_stale') AS records_stale
    FROM idem.metrics GROUP BY 1
  metrics:
    - database: {usage: LABEL, description: Database}
    - relay_stalled_seconds: {usage: GAUGE, description: For how long events have waited without one being published}
    - relay_paused: {usage: GAUGE, description: 1 while the relay is paused}
    - relay_stopped_topics: {usage: GAUGE, description: "Topics that take no events now, without paused ones"}
    - relay_held_keys: {usage: GAUGE, description: Keys whose later events wait for a parked one}
    - relay_rebuilds_total: {usage: COUNTER, description: Kafka producers that failed and were replaced}
    - relay_offset_regressions_total: {usage: COUNTER, description: Times that the offsets of a partition went back}
    - relay_program_failures_total: {usage: COUNTER, description: "Kafka programs that crashed, were killed, hung or could not be started"}
    - relay_order_violations_total: {usage: COUNTER, description: Events that Kafka stored after a later event of their key}
    - outbox_waiting_rows: {usage: GAUGE, description: Events that wait to be published}
    - outbox_oldest_seconds: {usage: GAUGE, description: Age of the oldest event that waits}
    - outbox_in_flight_rows: {usage: GAUGE, description: Events that were sent to Kafka and are not marked as published yet}
    - outbox_in_flight_bytes: {usage: GAUGE, description: Bytes of the events that were sent and are not marked as published yet}
    - outbox_published_total: {usage: COUNTER, description: Events published}
    - outbox_parked_rows: {usage: GAUGE, description: Parked events}
    - outbox_all_held: {usage: GAUGE, description: 1 while events wait only behind parked events of their keys}
    - outbox_missed_rows: {usage: GAUGE, description: Events that the relay had missed until the last daily sweep}
    - inbox_dead_letters: {usage: GAUGE, description: Open dead letters}
    - records_unknown: {usage: GAUGE, description: Records whose outcome is UNKNOWN}
    - records_oldest_unknown_seconds: {usage: GAUGE, description: For how long the oldest UNKNOWN record has been UNKNOWN}
    - calls_overdue_seconds: {usage: GAUGE, description: For how long the oldest call has been due without recovery taking it}
    - calls_failing_seconds: {usage: GAUGE, description: For how long recovery has been trying the oldest call that keeps failing}
    - records_stale: {usage: GAUGE, description: Records in progress whose lease is over}

# The alerts tell a standby by its state, so it has that one even while its primary is paused.
idem_relay:
  query: |
    SELECT labels->>'database' AS "database",
      CASE WHEN pg_is_in_recovery() THEN 'standby' ELSE labels->>'state' END AS "state", value AS info
    FROM idem.metrics WHERE name = 'idem_relay_info'
  metrics:
    - database: {usage: LABEL, description: Database}
    - state: {usage: LABEL, description: State}
    - info: {usage: GAUGE, description: State of the relay}

idem_relay_failures:
  query: |
    SELECT labels->>'database' AS "database", labels->>'class' AS "class", value AS total
    FROM idem.metrics WHERE name = 'idem_relay_failures_total'
  metrics:
    - database: {usage: LABEL, description: Database}
    - class: {usage: LABEL, description: Class of the error}
    - total: {usage: COUNTER, description: Delivery reports with an error}

# The exporter makes idem_publish_seconds_bucket, _sum and _count of it.
idem_publish:
  query: |
    SELECT labels->>'database' AS "database",
      array_agg((labels->>'le')::float ORDER BY (labels->>'le')::float) FILTER (WHERE labels->>'le' <> '+Inf') AS seconds,
      array_agg(value::bigint ORDER BY (labels->>'le')::float) FILTER (WHERE labels->>'le' <> '+Inf') AS seconds_bucket,
      max(value) FILTER (WHERE name = 'idem_publish_seconds_sum') AS seconds_sum,
      max(value::bigint) FILTER (WHERE name = 'idem_publish_seconds_count') AS seconds_count
    FROM idem.metrics WHERE name LIKE 'idem_publish_seconds%' GROUP BY 1
  metrics:
    - database: {usage: LABEL, description: Database}
    - seconds: {usage: HISTOGRAM, description: Time from created_at of an event until Kafka has acknowledged it}

idem_library:
  query: |
    SELECT labels->>'database' AS "database", labels->>'version' AS "version", labels->>'librdkafka' AS "librdkafka", value AS info
    FROM idem.metrics WHERE name = 'idem_library_info'
  metrics:
    - database: {usage: LABEL, description: Database}
    - version: {usage: LABEL, description: Version}
    - librdkafka: {usage: LABEL, description: Librdkafka}
    - info: {usage: GAUGE, description: Versions of idem and of the library for Kafka}

idem_operation:
  query: |
    SELECT labels->>'database' AS "database", labels->>'operation' AS "operation", value AS failing_seconds
    FROM idem.metrics WHERE name = 'idem_operation_failing_seconds'
  metrics:
    - database: {usage: LABEL, description: Database}
    - operation: {usage: LABEL, description: Operation}
    - failing_seconds: {usage: GAUGE, description: For how long the oldest failing call of an operation has been tried}

idem_consumer:
  query: |
    SELECT labels->>'database' AS "database", labels->>'consumer' AS "consumer",
      max(value) FILTER (WHERE name = 'idem_consumer_dead_letters') AS dead_letters,
      max(value) FILTER (WHERE name = 'idem_consumer_requeued_letters') AS requeued_letters
    FROM idem.metrics WHERE name IN ('idem_consumer_dead_letters', 'idem_consumer_requeued_letters') GROUP BY 1, 2
  metrics:
    - database: {usage: LABEL, description: Database}
    - consumer: {usage: LABEL, description: Consumer}
    - dead_letters: {usage: GAUGE, description: Open dead letters of a consumer}
    - requeued_letters: {usage: GAUGE, description: Open dead letters of a consumer that are requeued}

idem_topic:
  query: |
    SELECT labels->>'database' AS "database", labels->>'topic' AS "topic", value AS parked_rows
    FROM idem.metrics WHERE name = 'idem_topic_parked_rows'
  metrics:
    - database: {usage: LABEL, description: Database}
    - topic: {usage: LABEL, description: Topic}
    - parked_rows: {usage: GAUGE, description: Parked events of a topic}

idem_topic_stopped:
  query: |
    SELECT labels->>'database' AS "database", labels->>'topic' AS "topic", value AS seconds
    FROM idem.metrics WHERE name = 'idem_topic_stopped_seconds'
  metrics:
    - database: {usage: LABEL, description: Database}
    - topic: {usage: LABEL, description: Topic}
    - seconds: {usage: GAUGE, description: For how long events have waited for their topic}

idem_retention:
  query: |
    SELECT labels->>'database' AS "database", labels->>'table' AS "table", value AS kept_leaves
    FROM idem.metrics WHERE name = 'idem_retention_kept_leaves'
  metrics:
    - database: {usage: LABEL, description: Database}
    - table: {usage: LABEL, description: Table}
    - kept_leaves: {usage: GAUGE, description: Partitions that a sweep should have emptied}

idem_public:
  query: |
    SELECT labels->>'database' AS "database", value AS functions
    FROM idem.metrics WHERE name = 'idem_public_functions'
  metrics:
    - database: {usage: LABEL, description: Database}
    - functions: {usage: GAUGE, description: Functions of idem that every role may call}

idem_citus:
  query: |
    SELECT labels->>'database' AS "database", value AS setup_missing
    FROM idem.metrics WHERE name = 'idem_citus_setup_missing'
  metrics:
    - database: {usage: LABEL, description: Database}
    - setup_missing: {usage: GAUGE, description: 1 while idem has to be set up for Citus}
