# For `promtool test rules`, in the manner of alerts_test.yml.
rule_files: [../../../packaging/monitoring/cluster-alerts.yml]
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
      - {series: 'uringlog_replicas{instance="ill", state="healing"}', values: 1x60}
      - {series: 'uringlog_replicas{instance="well", state="out_of_sync"}', values: 3x9 0x50}
      - {series: 'uringlog_replicas{instance="well", state="in_sync"}', values: 0x9 3x50}
    promql_expr_test:
      - expr: *fired
        eval_time: 1h
        exp_samples: [{labels: '{alertname="UringlogReplicasNotInSync", instance="ill"}', value: 1}]

  # All brokers report these, and a cluster gets one alert.
  - interval: 1m
    input_series:
      - {series: 'uringlog_cluster_offline_partitions{job="ill", instance="a"}', values: 1x60}
      - {series: 'uringlog_cluster_offline_partitions{job="ill", instance="b"}', values: 1x60}
      - {series: 'uringlog_cluster_offline_partitions{job="well", instance="c"}', values: 0 3 0x58}
    promql_expr_test:
      - expr: &of_cluster count by (alertname, job) (max_over_time(ALERTS{alertstate="firing"}[1h]))
        eval_time: 1h
        exp_samples: [{labels: '{alertname="UringlogPartitionsWithoutLeader", job="ill"}', value: 1}]

  - interval: 1m
    input_series:
      - {series: 'uringlog_cluster_under_min_isr_partitions{job="ill", instance="a"}', values: 1x60}
      - {series: 'uringlog_cluster_under_min_isr_partitions{job="ill", instance="b"}', values: 1x60}
      - {series: 'uringlog_cluster_under_min_isr_partitions{job="well", instance="c"}', values: 0 3 3 0x57}
    promql_expr_test:
      - expr: *of_cluster
        eval_time: 1h
        exp_samples: [{labels: '{alertname="UringlogUnderMinIsr", job="ill"}', value: 1}]

  - interval: 1m
    input_series:
      - {series: 'uringlog_cluster_under_replicated_partitions{job="ill", instance="a"}', values: 1x60}
      - {series: 'uringlog_cluster_under_replicated_partitions{job="ill", instance="b"}', values: 1x60}
      - {series: 'uringlog_cluster_under_replicated_partitions{job="well", instance="c"}', values: 9x8 0x51}
    promql_expr_test:
      - expr: *of_cluster
        eval_time: 1h
        exp_samples: [{labels: '{alertname="UringlogUnderReplicated", job="ill"}', value: 1}]

  - interval: 1m
    input_series:
      - {series: 'uringlog_retention_paused{job="ill", instance="a"}', values: 1x60}
      - {series: 'uringlog_retention_paused{job="ill", instance="b"}', values: 0x60}
      - {series: 'uringlog_retention_paused{job="well", instance="c"}', values: 0x55 1x4}
    promql_expr_test:
      - expr: *of_cluster
        eval_time: 1h
        exp_samples: [{labels: '{alertname="UringlogRetentionPaused", job="ill"}', value: 1}]

  - interval: 1m
    input_series:
      - {series: 'uringlog_cluster_unserved_groups{job="ill", instance="a", kind="share"}', values: 1x60}
      - {series: 'uringlog_cluster_unserved_groups{job="ill", instance="b", kind="share"}', values: 1x60}
      - {series: 'uringlog_cluster_unserved_groups{job="well", instance="c", kind="share"}', values: 0x60}
    promql_expr_test:
      - expr: *of_cluster
        eval_time: 1h
        exp_samples: [{labels: '{alertname="UringlogUnservedGroups", job="ill"}', value: 1}]

  - interval: 1m
    input_series:
      - {series: 'uringlog_isr_shrinks_total{instance="ill"}', values: 0+1x60}
      - {series: 'uringlog_isr_shrinks_total{instance="well"}', values: 0x9 500x9 1000x40}
    promql_expr_test:
      - expr: *fired
        eval_time: 1h
        exp_samples: [{labels: '{alertname="UringlogIsrKeepsShrinking", instance="ill"}', value: 1}]

  - interval: 1m
    input_series:
      - {series: 'uringlog_replica_truncated_bytes{instance="ill"}', values: 0x9 4096x50}
      - {series: 'uringlog_replica_truncated_bytes{instance="well"}', values: 0x60}
    promql_expr_test:
      - expr: *fired
        eval_time: 1h
        exp_samples: [{labels: '{alertname="UringlogCommittedRecordsCut", instance="ill"}', value: 1}]

  - interval: 1m
    input_series:
      - {series: 'uringlog_isr_failed_changes_total{instance="ill"}', values: 0+2x60}
      - {series: 'uringlog_isr_failed_changes_total{instance="well"}', values: 0x9 40x50}
    promql_expr_test:
      - expr: *fired
        eval_time: 1h
        exp_samples: [{labels: '{alertname="UringlogIsrChangesFail", instance="ill"}', value: 1}]

  - interval: 1m
    input_series:
      - {series: 'uringlog_cluster_voter_up{job="ill", instance="a", voter="103"}', values: 0x60}
      - {series: 'uringlog_cluster_voter_up{job="ill", instance="b", voter="103"}', values: 0x60}
      - {series: 'uringlog_cluster_voter_up{job="ill", instance="a", voter="101"}', values: 1x60}
      - {series: 'uringlog_cluster_voter_up{job="well", instance="c", voter="101"}', values: 1 0x2 1x56}
    promql_expr_test:
      - expr: *of_cluster
        eval_time: 1h
        exp_samples: [{labels: '{alertname="UringlogControllerDown", job="ill"}', value: 1}]

  # One broker that is cut off is no lost quorum.
  - interval: 1m
    input_series:
      - {series: 'uringlog_cluster_quorum_up{job="ill", instance="a"}', values: 0x60}
      - {series: 'uringlog_cluster_quorum_up{job="ill", instance="b"}', values: 0x60}
      - {series: 'uringlog_cluster_quorum_up{job="well", instance="c"}', values: 0x60}
      - {series: 'uringlog_cluster_quorum_up{job="well", instance="d"}', values: 1 0 1x58}
    promql_expr_test:
      - expr: *of_cluster
        eval_time: 1h
        exp_samples: [{labels: '{alertname="UringlogQuorumLost", job="ill"}', value: 1}]
