# For `promtool test rules`, in the manner of alerts_test.yml.
rule_files: [../../packaging/monitoring/cluster-alerts.yml]
evaluation_interval: 1m
tests:
  - interval: 1m
    input_series:
      - {series: 'uringlog_cluster_heartbeat_age_seconds{instance="ill"}', values: 0+60x60}
      - {series: 'uringlog_cluster_heartbeat_age_seconds{instance="well"}', values: 1 40 1x58}
    promql_expr_test:
      - expr: &fired count by (alertname, instance) (max_over_time(ALERTS{alertstate="firing"}[1h]))
        eval_time: 1h
        exp_samples: [{labels: '{alertname="UringlogControllersUnreachable", instance="ill"}', value: 1}]

  - interval: 1m
    input_series:
      - {series: 'uringlog_replicas{instance="ill", state="given_up"}', values: 1x60}
      - {series: 'uringlog_replicas{instance="well", state="out_of_sync"}', values: 3x9 0x50}
      - {series: 'uringlog_replicas{instance="well", state="in_sync"}', values: 0x9 3x50}
    promql_expr_test:
      - expr: *fired
        eval_time: 1h
        exp_samples: [{labels: '{alertname="UringlogReplicasNotInSync", instance="ill"}', value: 1}]
