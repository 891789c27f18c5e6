# What the panels of examples/monitoring/dashboard.json show; for promtool, through test/long/monitoring/alerts.pl.
# That test replaces each "expr" with the panel's queries, for the chosen job or for all.
# In the panel "Relay state", 0 is green and 2 is red.

tests:
  - name: production loses its primary and then its standby, while staging has a database of the same name
    interval: 1m
    input_series:
      - {series: 'idem_relay_info{job="prod", instance="a", database="shop", state="running"}', values: '1x10 stale'}
      - {series: 'idem_relay_info{job="prod", instance="b", database="shop", state="standby"}', values: '1x20 stale'}
      - {series: 'idem_relay_info{job="staging", instance="c", database="shop", state="running"}', values: '1x30'}
    promql_expr_test:
      - expr: Relay state, for prod
        eval_time: 5m
        exp_samples:
          - {labels: '{job="prod", instance="a", database="shop", state="running"}', value: 0}
          - &standby {labels: '{job="prod", instance="b", database="shop", state="standby"}', value: 0}
      - expr: Relay state, for all
        eval_time: 15m
        exp_samples:
          - *standby
          - &missing {labels: '{job="prod", database="shop", state="no primary reports"}', value: 2}
          - &staging {labels: '{job="staging", instance="c", database="shop", state="running"}', value: 0}
      - expr: Relay state, for staging
        eval_time: 15m
        exp_samples: [*staging]
      - expr: Relay state, for prod
        eval_time: 25m
        exp_samples: [*missing]

  - name: the exporter moves
    interval: 1m
    input_series:
      - {series: 'idem_relay_info{instance="old", database="shop", state="running"}', values: '1x10 stale'}
      - {series: 'idem_relay_info{instance="new", database="shop", state="running"}', values: '_x11 1x10'}
    promql_expr_test:
      - expr: Relay state, for all
        eval_time: 15m
        exp_samples: [{labels: '{instance="new", database="shop", state="running"}', value: 0}]

  - name: nothing has reported within the last day
    interval: 1m
    promql_expr_test:
      - expr: Relay state, for all
        eval_time: 5m
        exp_samples: [{labels: '{database="idem", state="no primary reports"}', value: 2}]

  - name: idem-kafka fails beside a standby of the plain SQL install, and the other counters are idle
    interval: 1m
    input_series:
      - {series: 'idem_relay_program_failures_total{instance="a", database="shop"}', values: '0+15x6'}
      - series: 'idem_relay_program_failures_total{instance="b", database="shop"}'
        values: 'NaN NaN NaN NaN NaN NaN NaN'
      - {series: 'idem_relay_program_failures_total{instance="a", database="billing"}', values: '0x6'}
      - {series: 'idem_relay_failures_total{instance="a", database="billing", class="timeout"}', values: '3x6'}
      - {series: 'idem_relay_rebuilds_total{instance="a", database="billing"}', values: '1x6'}
    promql_expr_test:
      - expr: Publishing errors per minute, for all
        eval_time: 6m
        exp_samples: [{labels: '{database="shop"}', value: 15}]

  - name: the choice of a job hides only the alerts of other databases
    interval: 1m
    input_series:
      - {series: 'ALERTS{alertname="IdemStalled", alertstate="firing", job="prod"}', values: '1'}
      - {series: 'ALERTS{alertname="IdemPaused", alertstate="firing", job="staging"}', values: '1'}
      - {series: 'ALERTS{alertname="IdemConsumerBehind", alertstate="firing"}', values: '1'}
      - {series: 'ALERTS{alertname="IdemAuditFails", alertstate="firing", job="node"}', values: '1'}
    promql_expr_test:
      - expr: Firing alerts, for prod
        eval_time: 0m
        exp_samples:
          - {labels: '{alertname="IdemStalled", subject="     "}', value: 1}
          - {labels: '{alertname="IdemConsumerBehind", subject="     "}', value: 1}
          - {labels: '{alertname="IdemAuditFails", subject="     "}', value: 1}
