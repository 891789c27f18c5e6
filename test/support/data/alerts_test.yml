# Each alert of examples/monitoring/alerts.yml fires when its fault is there, and ends with it; for promtool.

rule_files: [../../../examples/monitoring/alerts.yml]
evaluation_interval: 1m

tests:
  - name: nothing is wrong, and then nobody tells
    interval: 1m
    input_series:
      - {series: 'idem_relay_stalled_seconds{database="shop"}', values: '0x10 stale'}
      - {series: 'idem_outbox_oldest_seconds{database="shop"}', values: '0x30'}
      - {series: 'idem_relay_rebuilds_total{database="shop"}', values: '0+0.1x100'}
    promql_expr_test:
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 10m, exp_samples: []}
      - {expr: 'count by (alertname) (ALERTS{alertstate="firing"})', eval_time: 20m, exp_samples: [{labels: '{alertname="IdemFiguresMissing"}', value: 1}]}

  - name: one database of one server is missing for a while
    interval: 1m
    input_series:
      - {series: 'idem_relay_stalled_seconds{instance="a", database="shop"}', values: '0x150'}
      - {series: 'idem_relay_stalled_seconds{instance="b", database="billing"}', values: '0x150'}
      - {series: 'idem_relay_stalled_seconds{instance="b", database="shop"}', values: '0x10 stale _x120 0x20'}
    promql_expr_test:
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 14m, exp_samples: []}
      - expr: 'count by (alertname, instance, database) (ALERTS{alertstate="firing"})'
        eval_time: 2h
        exp_samples: [{labels: '{alertname="IdemFiguresMissing", instance="b", database="shop"}', value: 1}]
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 140m, exp_samples: []}

  - name: the exporter's pod is replaced, and gets another address
    interval: 1m
    input_series:
      - {series: 'idem_relay_stalled_seconds{instance="old", pod="x", server="db:5432", database="shop"}', values: '0x10 stale'}
      - {series: 'idem_relay_stalled_seconds{instance="new", pod="y", server="db:5432", database="shop"}', values: '_x11 0x200'}
    promql_expr_test:
      - {expr: 'count_over_time(ALERTS{alertstate="firing"}[3h])', eval_time: 3h, exp_samples: []}

  - name: the old and the new exporter overlap for two minutes
    interval: 1m
    input_series:
      - {series: 'idem_relay_stalled_seconds{instance="old", database="shop"}', values: '0x12 stale'}
      - {series: 'idem_relay_stalled_seconds{instance="new", database="shop"}', values: '_x11 0x200'}
    promql_expr_test:
      - {expr: 'count_over_time(ALERTS{alertstate="firing"}[3h])', eval_time: 3h, exp_samples: []}

  - name: Prometheus restarts with the exporter's new address, so nothing marks the old series as stale
    interval: 1m
    input_series:
      - {series: 'idem_relay_stalled_seconds{instance="old", database="shop"}', values: '0x20'}
      - {series: 'idem_relay_stalled_seconds{instance="new", database="shop"}', values: '_x20 0x40'}
    promql_expr_test:
      - {expr: 'count_over_time(ALERTS{alertstate="firing"}[1h])', eval_time: 1h, exp_samples: []}

  - name: after a switchover, the only server that is scraped is a standby, until the new primary is added
    interval: 1m
    input_series:
      - {series: 'idem_relay_stalled_seconds{instance="a", database="shop"}', values: '0x4 NaN NaN NaN NaN NaN NaN NaN NaN NaN NaN NaN NaN NaN NaN NaN NaN NaN NaN NaN NaN NaN'}
      - {series: 'idem_relay_info{instance="a", database="shop", state="running"}', values: '1x4 stale'}
      - {series: 'idem_relay_info{instance="a", database="shop", state="standby"}', values: '_x5 1x20'}
      - {series: 'idem_relay_stalled_seconds{instance="b", database="shop"}', values: '_x21 0x4'}
    promql_expr_test:
      - expr: 'count by (alertname, instance, database) (ALERTS{alertstate="firing"})'
        eval_time: 20m
        exp_samples:
          - {labels: '{alertname="IdemFiguresMissing", instance="a", database="shop"}', value: 1}
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 22m, exp_samples: []}

  - name: a switchover with both servers scraped
    interval: 1m
    input_series:
      - {series: 'idem_relay_stalled_seconds{instance="a", database="shop"}', values: '0x60'}
      - {series: 'idem_relay_stalled_seconds{instance="b", database="shop"}', values: '0x60'}
      - {series: 'idem_relay_info{instance="a", database="shop", state="standby"}', values: '_x20 1x40'}
      - {series: 'idem_relay_info{instance="b", database="shop", state="standby"}', values: '1x20 stale'}
    promql_expr_test:
      - {expr: 'count_over_time(ALERTS{alertstate="firing"}[1h])', eval_time: 1h, exp_samples: []}

  - name: a primary is gone, and its standby is promoted only after half an hour
    interval: 1m
    input_series:
      - {series: 'idem_relay_stalled_seconds{instance="a", database="shop"}', values: '0x20 stale'}
      - {series: 'idem_relay_stalled_seconds{instance="b", database="shop"}', values: '0x60'}
      - {series: 'idem_relay_info{instance="b", database="shop", state="standby"}', values: '1x50 stale'}
    promql_expr_test:
      - expr: 'count by (alertname, instance, database) (ALERTS{alertstate="firing"})'
        eval_time: 40m
        exp_samples:
          - {labels: '{alertname="IdemFiguresMissing", instance="a", database="shop"}', value: 1}
          - {labels: '{alertname="IdemFiguresMissing", instance="b", database="shop"}', value: 1}
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 52m, exp_samples: []}

  - name: one standby is gone, and another is scraped without its primary
    interval: 1m
    input_series:
      - {series: 'idem_relay_stalled_seconds{instance="a", database="shop"}', values: '0x60'}
      - {series: 'idem_relay_stalled_seconds{instance="b", database="shop"}', values: '0x20 stale'}
      - {series: 'idem_relay_info{instance="b", database="shop", state="standby"}', values: '1x20 stale'}
      - {series: 'idem_relay_stalled_seconds{instance="c", job="reports", database="shop"}', values: '0x60'}
      - {series: 'idem_relay_info{instance="c", job="reports", database="shop", state="standby"}', values: '1x60'}
    promql_expr_test:
      - {expr: 'count_over_time(ALERTS{alertstate="firing"}[1h])', eval_time: 1h, exp_samples: []}

  - name: one of two shards with the same database name is gone
    interval: 1m
    input_series:
      - {series: 'idem_relay_stalled_seconds{instance="a", database="shop"}', values: '0x60'}
      - {series: 'idem_relay_stalled_seconds{instance="b", database="shop"}', values: '0x20 stale'}
    promql_expr_test:
      - expr: 'count by (alertname, instance, database) (ALERTS{alertstate="firing"})'
        eval_time: 40m
        exp_samples:
          - {labels: '{alertname="IdemFiguresMissing", instance="b", database="shop"}', value: 1}

  - name: the lag is unknown, for long or briefly, with or without a relay that publishes, and on a standby
    interval: 1m
    input_series:
      - {series: 'idem_relay_stalled_seconds{instance="a", database="blind"}', values: &long '0x2 NaN NaN NaN NaN NaN NaN NaN NaN NaN 0x9'}
      - {series: 'idem_relay_info{instance="a", database="blind", state="not running"}', values: '1x20'}
      - {series: 'idem_outbox_published_total{instance="a", database="blind"}', values: '7x20'}
      - {series: 'idem_relay_stalled_seconds{instance="a", database="reindexed"}', values: '0x2 NaN NaN NaN NaN 0x14'}
      - {series: 'idem_relay_stalled_seconds{instance="a", database="busy"}', values: *long}
      - {series: 'idem_outbox_published_total{instance="a", database="busy"}', values: '0+1x20'}
      - {series: 'idem_relay_stalled_seconds{instance="b", database="blind"}', values: *long}
      - {series: 'idem_relay_info{instance="b", database="blind", state="standby"}', values: '1x20'}
    promql_expr_test:
      - expr: 'count by (alertname, instance, database) (count_over_time(ALERTS{alertstate="firing"}[20m]))'
        eval_time: 19m
        exp_samples: [{labels: '{alertname="IdemLagUnknown", instance="a", database="blind"}', value: 1}]
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 15m, exp_samples: []}

  - name: each fault for a while
    interval: 1m
    input_series:
      - {series: 'idem_relay_stalled_seconds{database="shop"}', values: '0x10 61+60x30 0x2000'}
      - {series: 'idem_outbox_oldest_seconds{database="shop"}', values: '0x10 301+60x30 0x2000'}
      - {series: 'idem_relay_order_violations_total{database="shop"}', values: '0x10 1x30 0x2000'}
      - {series: 'idem_relay_paused{database="shop"}', values: '0x10 1x30 0x2000'}
      - {series: 'idem_outbox_missed_rows{database="shop"}', values: '0x10 3x30 0x2000'}
      - {series: 'idem_relay_info{database="shop", state="waiting for standby"}', values: '_x11 1x30 stale'}
      - {series: 'idem_topic_parked_rows{database="shop", topic="orders"}', values: '_x11 3x30 stale'}
      - {series: 'idem_consumer_dead_letters{database="shop", consumer="wallet"}', values: '_x11 1x30 stale'}
      - {series: 'idem_topic_stopped_seconds{database="shop", topic="orders"}', values: '_x11 301+60x30 stale'}
      - {series: 'idem_topic_stopped_seconds{database="shop", topic="oders"}', values: '_x11 301+60x30 stale'}
      - {series: 'idem_publish_seconds_bucket{database="shop", le="10"}', values: '0x2040'}
      - {series: 'idem_publish_seconds_bucket{database="shop", le="60"}', values: '0x10 0+600x30 18000x2000'}
      - {series: 'idem_publish_seconds_bucket{database="shop", le="+Inf"}', values: '0x10 0+600x30 18000x2000'}
      - {series: 'idem_relay_rebuilds_total{database="shop"}', values: '0x10 0+1x30 30x2000'}
      - {series: 'idem_records_oldest_unknown_seconds{database="shop"}', values: '0x10 3601+60x30 0x2000'}
    promql_expr_test:
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 10m, exp_samples: []}
      - expr: 'count by (alertname) (ALERTS{alertstate="firing"})'
        eval_time: 40m
        exp_samples:
          - {labels: '{alertname="IdemStalled"}', value: 1}
          - {labels: '{alertname="IdemEventsLate"}', value: 1}
          - {labels: '{alertname="IdemOrderViolated"}', value: 1}
          - {labels: '{alertname="IdemTopicStopped"}', value: 1}
          - {labels: '{alertname="IdemPublishingSlow"}', value: 1}
          - {labels: '{alertname="IdemPaused"}', value: 1}
          - {labels: '{alertname="IdemEventsMissed"}', value: 1}
          - {labels: '{alertname="IdemWaitingForStandby"}', value: 1}
          - {labels: '{alertname="IdemEventsParked"}', value: 1}
          - {labels: '{alertname="IdemDeadLetters"}', value: 1}
          - {labels: '{alertname="IdemReconnects"}', value: 1}
          - {labels: '{alertname="IdemOutcomeUnknown"}', value: 1}
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 110m, exp_samples: []}

  - name: only held keys wait, and a real stall begins beside a parked event
    interval: 1m
    input_series:
      - {series: 'idem_relay_stalled_seconds{database="held"}', values: '0+60x30'}
      - {series: 'idem_outbox_all_held{database="held"}', values: '1x30'}
      # one scrape sees another event on its way
      - {series: 'idem_relay_stalled_seconds{database="passing"}', values: '0+60x10 0+60x19'}
      - {series: 'idem_outbox_all_held{database="passing"}', values: '1x9 0 1x19'}
      - {series: 'idem_relay_stalled_seconds{database="stalled"}', values: '0+60x30'}
      - {series: 'idem_outbox_all_held{database="stalled"}', values: '1x15 0x14'}
      - {series: 'idem_relay_stalled_seconds{database="held-absent"}', values: '0+60x30'}
      - {series: 'idem_relay_stalled_seconds{database="held-unknown"}', values: '0+60x4'}
      - {series: 'idem_outbox_all_held{database="held-unknown"}', values: 'NaN NaN NaN NaN NaN'}
    promql_expr_test:
      - expr: 'count by (alertname, database) (count_over_time(ALERTS{alertname=~"IdemStalled", alertstate="firing"}[15m]))'
        eval_time: 15m
        exp_samples:
          - {labels: '{alertname="IdemStalled", database="held-absent"}', value: 1}
          - {labels: '{alertname="IdemStalled", database="held-unknown"}', value: 1}
      - expr: 'count by (alertname, database) (count_over_time(ALERTS{alertname=~"IdemStalled", alertstate="firing"}[15m]))'
        eval_time: 29m
        exp_samples:
          - {labels: '{alertname="IdemStalled", database="held-absent"}', value: 1}
          - {labels: '{alertname="IdemStalled", database="stalled"}', value: 1}

  - name: each of two consumers has its own alert, however many letters the other has
    interval: 1m
    input_series:
      - {series: 'idem_consumer_dead_letters{consumer="old-wallet"}', values: '_x10 10000x30'}
      - {series: 'idem_consumer_requeued_letters{consumer="old-wallet"}', values: '_x10 0x30'}
      - {series: 'idem_consumer_dead_letters{consumer="wallet"}', values: '38x20 stale'}
      - {series: 'idem_consumer_requeued_letters{consumer="wallet"}', values: '0x20 stale'}
    promql_expr_test:
      - expr: 'count by (alertname, consumer) (ALERTS{alertname=~"Idem.*Letters.*", alertstate="firing"})'
        eval_time: 15m
        exp_samples:
          - {labels: '{alertname="IdemDeadLetters", consumer="old-wallet"}', value: 1}
          - {labels: '{alertname="IdemDeadLetters", consumer="wallet"}', value: 1}
      - expr: 'count by (alertname, consumer) (ALERTS{alertname=~"Idem.*Letters.*", alertstate="firing"})'
        eval_time: 35m
        exp_samples:
          - {labels: '{alertname="IdemDeadLetters", consumer="old-wallet"}', value: 1}

  - name: nobody is told to requeue letters that are all requeued
    interval: 1m
    input_series:
      - {series: 'idem_consumer_dead_letters{consumer="all"}', values: '5x10'}
      - {series: 'idem_consumer_requeued_letters{consumer="all"}', values: '0x4 5x5'}
      - {series: 'idem_consumer_dead_letters{consumer="some"}', values: '5x10'}
      - {series: 'idem_consumer_requeued_letters{consumer="some"}', values: '0x4 4x5'}
    promql_expr_test:
      - expr: 'count by (alertname, consumer) (ALERTS{alertname=~"Idem.*Letters.*", alertstate="firing"})'
        eval_time: 10m
        exp_samples:
          - {labels: '{alertname="IdemDeadLetters", consumer="some"}', value: 1}

  - name: requeued letters stay, grow, drain slowly, or stop draining
    interval: 1m
    input_series:
      - {series: 'idem_consumer_dead_letters{consumer="gone"}', values: '5x60 stale'}
      - {series: 'idem_consumer_requeued_letters{consumer="gone"}', values: '0x4 5x55 stale'}
      - {series: 'idem_consumer_dead_letters{consumer="growing"}', values: '100x60 stale'}
      - {series: 'idem_consumer_requeued_letters{consumer="growing"}', values: '0x4 1+1x55 stale'}
      - {series: 'idem_consumer_dead_letters{consumer="draining"}', values: '9000-10x100'}
      - {series: 'idem_consumer_requeued_letters{consumer="draining"}', values: '9000-10x100'}
      - {series: 'idem_consumer_dead_letters{consumer="slow"}', values: '5x100'}
      - {series: 'idem_consumer_requeued_letters{consumer="slow"}', values: '5x19 4x19 3x19 2x19 1x20'}
      - {series: 'idem_consumer_dead_letters{consumer="stuck"}', values: '100-1x20 80x79'}
      - {series: 'idem_consumer_requeued_letters{consumer="stuck"}', values: '100-1x20 80x79'}
      - {series: 'idem_consumer_dead_letters{consumer="not-requeued"}', values: '5x100'}
      - {series: 'idem_consumer_requeued_letters{consumer="not-requeued"}', values: '0x100'}
    promql_expr_test:
      - {expr: 'count by (alertname, consumer) (count_over_time(ALERTS{alertname=~"IdemLettersStayRequeued", alertstate="firing"}[34m]))', eval_time: 34m, exp_samples: []}
      - expr: 'count by (alertname, consumer) (ALERTS{alertname=~"IdemLettersStayRequeued", alertstate="firing"})'
        eval_time: 36m
        exp_samples:
          - {labels: '{alertname="IdemLettersStayRequeued", consumer="gone"}', value: 1}
          - {labels: '{alertname="IdemLettersStayRequeued", consumer="growing"}', value: 1}
      - expr: 'count by (alertname, consumer) (count_over_time(ALERTS{alertname=~"IdemLettersStayRequeued", alertstate="firing"}[30m]))'
        eval_time: 100m
        exp_samples:
          - {labels: '{alertname="IdemLettersStayRequeued", consumer="stuck"}', value: 1}
      - expr: 'count by (alertname, consumer) (count_over_time(ALERTS{alertname=~"IdemLettersStayRequeued", alertstate="firing"}[100m]))'
        eval_time: 100m
        exp_samples:
          - {labels: '{alertname="IdemLettersStayRequeued", consumer="gone"}', value: 1}
          - {labels: '{alertname="IdemLettersStayRequeued", consumer="growing"}', value: 1}
          - {labels: '{alertname="IdemLettersStayRequeued", consumer="stuck"}', value: 1}

  - name: more letters are requeued than are counted
    interval: 4m
    input_series:
      - {series: 'idem_consumer_dead_letters{consumer="draining"}', values: '10000x60 9900-100x50'}
      - {series: 'idem_consumer_requeued_letters{consumer="draining"}', values: '10000x60 9900-100x50'}
      - {series: 'idem_consumer_dead_letters{consumer="gone"}', values: '10000x110'}
      - {series: 'idem_consumer_requeued_letters{consumer="gone"}', values: '10000x110'}
    promql_expr_test:
      - expr: 'count by (alertname, consumer) (count_over_time(ALERTS{alertname=~"IdemLettersStayRequeued", alertstate="firing"}[7h]))'
        eval_time: 7h
        exp_samples:
          - {labels: '{alertname="IdemLettersStayRequeued", consumer="gone"}', value: 1}

  - name: letters arrive or fail again while an old one is open
    interval: 1m
    input_series:
      - {series: 'idem_consumer_dead_letters{consumer="new"}', values: '1x39 2x30'}
      - {series: 'idem_consumer_requeued_letters{consumer="new"}', values: '0x70'}
      - {series: 'idem_consumer_dead_letters{consumer="again"}', values: '3x70'}
      - {series: 'idem_consumer_requeued_letters{consumer="again"}', values: '0x37 2 2 0x30'}
      - {series: 'idem_consumer_dead_letters{consumer="again-soon"}', values: '_x35 3x35'}
      - {series: 'idem_consumer_requeued_letters{consumer="again-soon"}', values: '_x35 0 0 0 2 2 0x30'}
      - {series: 'idem_consumer_dead_letters{consumer="after-discard"}', values: '50x36 10 10 10 11x30'}
      - {series: 'idem_consumer_requeued_letters{consumer="after-discard"}', values: '0x70'}
      # These have nothing new to tell.
      - {series: 'idem_consumer_dead_letters{consumer="first"}', values: '_x38 1 20 90 140x30'}
      - {series: 'idem_consumer_requeued_letters{consumer="first"}', values: '_x38 0x33'}
      - {series: 'idem_consumer_dead_letters{consumer="applied"}', values: '3x39 1x30'}
      - {series: 'idem_consumer_requeued_letters{consumer="applied"}', values: '0x37 2 2 0x30'}
    promql_expr_test:
      - {expr: 'count by (alertname, consumer) (count_over_time(ALERTS{alertname=~"IdemNewDeadLetters", alertstate="firing"}[39m]))', eval_time: 39m, exp_samples: []}
      - expr: 'count by (alertname, consumer) (ALERTS{alertname=~"IdemNewDeadLetters", alertstate="firing"})'
        eval_time: 45m
        exp_samples:
          - {labels: '{alertname="IdemNewDeadLetters", consumer="new"}', value: 1}
          - {labels: '{alertname="IdemNewDeadLetters", consumer="again"}', value: 1}
          - {labels: '{alertname="IdemNewDeadLetters", consumer="again-soon"}', value: 1}
          - {labels: '{alertname="IdemNewDeadLetters", consumer="after-discard"}', value: 1}
      - {expr: 'count by (alertname, consumer) (count_over_time(ALERTS{alertname=~"IdemNewDeadLetters", alertstate="firing"}[18m]))', eval_time: 70m, exp_samples: []}

  - name: records become UNKNOWN fast or slowly, or have been so for long
    interval: 1m
    input_series:
      - {series: 'idem_relay_stalled_seconds{database="fast"}', values: '0x60'}
      - {series: 'idem_records_unknown{database="fast"}', values: '5x10 15 25x40'}
      - {series: 'idem_records_unknown{database="slow"}', values: '0+1x60'}
      - {series: 'idem_records_unknown{database="old"}', values: '500x10 500-50x10 0x30'}
    promql_expr_test:
      - expr: 'count by (alertname, database) (count_over_time(ALERTS{alertstate="firing"}[50m]))'
        eval_time: 49m
        exp_samples: [{labels: '{alertname="IdemManyUnknown", database="fast"}', value: 1}]
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 25m, exp_samples: []}

  - name: old rows stay for more than a day
    interval: 4m
    input_series:
      - {series: 'idem_relay_stalled_seconds{database="shop"}', values: '0x700'}
      - {series: 'idem_retention_kept_leaves{database="shop", table="outbox"}', values: '1x460 0x200'}
    promql_expr_test:
      - {expr: 'count by (alertname) (ALERTS{alertstate="firing"})', eval_time: 20h, exp_samples: []}
      - {expr: 'count by (alertname) (ALERTS{alertstate="firing"})', eval_time: 30h, exp_samples: [{labels: '{alertname="IdemOldRowsStay"}', value: 1}]}
      - {expr: 'count by (alertname) (ALERTS{alertstate="firing"})', eval_time: 40h, exp_samples: []}

  - name: recovery is down for half an hour
    interval: 1m
    input_series:
      - {series: 'idem_relay_stalled_seconds{database="shop"}', values: '0x60'}
      - {series: 'idem_calls_overdue_seconds{database="shop"}', values: '0+60x30 0x30'}
    promql_expr_test:
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 10m, exp_samples: []}
      - {expr: 'count by (alertname) (ALERTS{alertstate="firing"})', eval_time: 20m, exp_samples: [{labels: '{alertname="IdemCallOverdue"}', value: 1}]}
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 40m, exp_samples: []}

  - name: a revoked API key fails a checkout until its window of five minutes ends
    interval: 1m
    input_series:
      - {series: 'idem_relay_stalled_seconds{database="shop"}', values: '0x60'}
      - {series: 'idem_operation_failing_seconds{database="shop",operation="payment"}', values: '0+60x4 stale'}
    promql_expr_test:
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 2m, exp_samples: []}
      - {expr: 'count by (alertname) (ALERTS{alertstate="firing"})', eval_time: 15m, exp_samples: [{labels: '{alertname="IdemCallFailing"}', value: 1}]}
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 30m, exp_samples: []}

  - name: a webhook is dead, and then payments fail for a while
    interval: 1m
    input_series:
      - {series: 'idem_relay_stalled_seconds{database="shop"}', values: '0x60'}
      - {series: 'idem_operation_failing_seconds{database="shop",operation="webhook"}', values: '0+60x60'}
      - {series: 'idem_operation_failing_seconds{database="shop",operation="payment"}', values: '_x20 0+60x5 stale'}
    promql_expr_test:
      - expr: &failing count by (operation) (ALERTS{alertname="IdemCallFailing"})
        eval_time: 22m
        exp_samples:
          - {labels: '{operation="webhook"}', value: 1}
      - expr: *failing
        eval_time: 25m
        exp_samples:
          - {labels: '{operation="webhook"}', value: 1}
          - {labels: '{operation="payment"}', value: 1}
      - expr: *failing
        eval_time: 45m
        exp_samples:
          - {labels: '{operation="webhook"}', value: 1}

  - name: a restore loses the setup for Citus, and somebody repeats it
    interval: 1m
    input_series:
      - {series: 'idem_relay_stalled_seconds{database="shop"}', values: '0x30'}
      - {series: 'idem_citus_setup_missing{database="shop"}', values: '1x10 0x20'}
    promql_expr_test:
      - expr: 'count by (alertname) (ALERTS{alertstate="firing"})'
        eval_time: 5m
        exp_samples: [{labels: '{alertname="IdemCitusNotSetUp"}', value: 1}]
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 15m, exp_samples: []}

  - name: Kafka loses records, and the relay restarts soon after
    interval: 1m
    input_series:
      - {series: 'idem_relay_stalled_seconds{database="shop"}', values: '0x90'}
      - {series: 'idem_relay_offset_regressions_total{database="shop"}', values: '0x10 1x2 0x76'}
    promql_expr_test:
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 5m, exp_samples: []}
      - expr: 'count by (alertname) (ALERTS{alertstate="firing"})'
        eval_time: 30m
        exp_samples: [{labels: '{alertname="IdemKafkaLostRecords"}', value: 1}]
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 80m, exp_samples: []}

  - name: with the plain SQL install, Kafka loses records within an hour after a failover of the database
    interval: 1m
    input_series:
      - {series: 'idem_relay_stalled_seconds{database="shop"}', values: '0x90'}
      - {series: 'idem_relay_offset_regressions_total{database="shop"}', values: 'NaN NaN NaN NaN NaN 0 0 1x83'}
    promql_expr_test:
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 6m, exp_samples: []}
      - expr: 'count by (alertname) (ALERTS{alertstate="firing"})'
        eval_time: 10m
        exp_samples:
          - {labels: '{alertname="IdemKafkaLostRecords"}', value: 1}
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 70m, exp_samples: []}

  - name: a loss is counted and reset between two evaluations
    interval: 15s
    input_series:
      - {series: 'idem_relay_stalled_seconds{database="shop"}', values: '0x40'}
      - {series: 'idem_relay_offset_regressions_total{database="shop"}', values: '0x20 1 1 0x17'}
    promql_expr_test:
      - expr: 'count by (alertname) (ALERTS{alertstate="firing"})'
        eval_time: 10m
        exp_samples:
          - {labels: '{alertname="IdemKafkaLostRecords"}', value: 1}

  - name: a count from an earlier loss is unknown for a while
    interval: 1m
    input_series:
      - {series: 'idem_relay_stalled_seconds{database="shop"}', values: '0x30'}
      - {series: 'idem_relay_offset_regressions_total{database="shop"}', values: '1x10 NaN NaN 1x17'}
    promql_expr_test:
      - {expr: 'count_over_time(ALERTS{alertstate="firing"}[30m])', eval_time: 30m, exp_samples: []}

  - name: a restore opens functions, and somebody closes them
    interval: 1m
    input_series:
      - {series: 'idem_relay_stalled_seconds{database="shop"}', values: '0x30'}
      - {series: 'idem_public_functions{database="shop"}', values: '290x10 0x20'}
    promql_expr_test:
      - {expr: 'count by (alertname) (ALERTS{alertstate="firing"})', eval_time: 5m, exp_samples: [{labels: '{alertname="IdemOpenToPublic"}', value: 1}]}
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 15m, exp_samples: []}

  - name: Kafka was away, and all that waited has been published within two minutes
    interval: 1m
    input_series:
      - {series: 'idem_relay_stalled_seconds{database="shop"}', values: '0x60'}
      - {series: 'idem_publish_seconds_bucket{database="shop", le="60"}', values: '0x60'}
      - {series: 'idem_publish_seconds_bucket{database="shop", le="300"}', values: '0x10 3000 6000x50'}
      - {series: 'idem_publish_seconds_bucket{database="shop", le="+Inf"}', values: '0x10 3000 6000x50'}
    promql_expr_test:
      - {expr: 'count_over_time(ALERTS{alertstate="firing"}[1h])', eval_time: 1h, exp_samples: []}

  - name: one group stops for a while, and another is always a minute behind
    interval: 1m
    input_series:
      - {series: 'idem_relay_stalled_seconds{database="shop"}', values: '0x60'}
      - {series: 'kafka_topic_partition_oldest_offset{topic="t", partition="0"}', values: '0x60'}
      - {series: 'kafka_topic_partition_current_offset{topic="t", partition="0"}', values: '1000+1000x60'}
      - {series: 'kafka_consumergroup_current_offset{consumergroup="busy", topic="t", partition="0"}', values: '0+1000x60'}
      - {series: 'kafka_consumergroup_current_offset{consumergroup="stopped", topic="t", partition="0"}', values: '1000x29 31000+1000x30'}
      # an empty partition, for which the group has no offset
      - {series: 'kafka_topic_partition_oldest_offset{topic="t", partition="1"}', values: '7x60'}
      - {series: 'kafka_topic_partition_current_offset{topic="t", partition="1"}', values: '7x60'}
      - {series: 'kafka_consumergroup_current_offset{consumergroup="busy", topic="t", partition="1"}', values: '-1+0x60'}
    promql_expr_test:
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 10m, exp_samples: []}
      - expr: 'count by (alertname, consumergroup) (ALERTS{alertstate="firing"})'
        eval_time: 15m
        exp_samples: [{labels: '{alertname="IdemConsumerBehind", consumergroup="stopped"}', value: 1}]
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 35m, exp_samples: []}

  - name: the offsets of a stopped group vanish, while others are away briefly or move to another exporter
    interval: 1m
    input_series:
      - {series: 'kafka_topic_partition_oldest_offset{instance="a", topic="t", partition="0"}', values: '0x90'}
      - {series: 'kafka_topic_partition_current_offset{instance="a", topic="t", partition="0"}', values: '10x90'}
      - {series: 'kafka_consumergroup_current_offset{instance="a", consumergroup="stopped", topic="t", partition="0"}', values: '5x15 stale _x53 10x20'}
      - {series: 'kafka_consumergroup_current_offset{instance="a", consumergroup="stopped", topic="other", partition="0"}', values: '5x90'}
      - {series: 'kafka_consumergroup_current_offset{instance="a", consumergroup="brief", topic="t", partition="0"}', values: '10x15 stale _x2 10x71'}
      - {series: 'kafka_consumergroup_current_offset{instance="a", consumergroup="moved", topic="t", partition="0"}', values: '10x15 stale'}
      - {series: 'kafka_consumergroup_current_offset{instance="b", consumergroup="moved", topic="t", partition="0"}', values: '_x17 10x73'}
    promql_expr_test:
      - expr: 'count by (alertname, consumergroup) (ALERTS{alertname=~"IdemConsumer.*", alertstate="firing"})'
        eval_time: 15m
        exp_samples:
          - {labels: '{alertname="IdemConsumerBehind", consumergroup="stopped"}', value: 1}
      - expr: 'count by (alertname, consumergroup, topic) (count_over_time(ALERTS{alertname=~"IdemConsumer.*", alertstate="firing"}[50m]))'
        eval_time: 68m
        exp_samples:
          - {labels: '{alertname="IdemConsumerMissing", consumergroup="stopped", topic="t"}', value: 1}
      - {expr: 'count by (alertname, consumergroup) (ALERTS{alertname=~"IdemConsumer.*", alertstate="firing"})', eval_time: 75m, exp_samples: []}

  - name: kafka_exporter stops
    interval: 1m
    input_series:
      - {series: 'kafka_consumergroup_current_offset{instance="a", consumergroup="wallet", topic="t", partition="0"}', values: '5x10 stale'}
    promql_expr_test:
      - {expr: 'count by (alertname, consumergroup) (ALERTS{alertname=~"IdemConsumer.*", alertstate="firing"})', eval_time: 15m, exp_samples: []}
      - expr: 'count by (alertname, consumergroup) (ALERTS{alertname=~"IdemConsumer.*", alertstate="firing"})'
        eval_time: 17m
        exp_samples:
          - {labels: '{alertname="IdemConsumerMissing", consumergroup="wallet"}', value: 1}

  - name: an audit finds a loss, one stops running, a CronJob never passes, and another does
    interval: 10m
    input_series:
      - {series: 'idem_audit_status{consumer="loss"}', values: '0 1x11 0x10'}
      - {series: 'idem_audit_timestamp_seconds{consumer="loss"}', values: '0+600x22'}
      - {series: 'idem_audit_timestamp_seconds{consumer="stopped"}', values: '0x12 7800+600x9'}
      - {series: 'kube_cronjob_created{cronjob="idem-audit-new"}', values: '0x12'}
      - {series: 'kube_cronjob_created{cronjob="idem-audit-good"}', values: '0x22'}
      - {series: 'kube_cronjob_status_last_successful_time{cronjob="idem-audit-good"}', values: '0+600x22'}
    promql_expr_test:
      - {expr: 'count(ALERTS{alertname="IdemAuditFails"})', eval_time: 20m, exp_samples: [{labels: '{}', value: 1}]}
      - {expr: 'count(ALERTS{alertname="IdemAuditFails"})', eval_time: 110m, exp_samples: [{labels: '{}', value: 3}]}
      - {expr: 'ALERTS{alertname="IdemAuditFails"}', eval_time: 150m, exp_samples: []}
