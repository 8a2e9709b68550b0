# For `promtool test rules`. Each case is an hour of two brokers: exactly one alert fires for "ill",
# and none ever does for "well", which comes close.
rule_files: [../../../packaging/monitoring/alerts.yml]
evaluation_interval: 1m
tests:
  - interval: 1m
    input_series:
      - {series: 'up{instance="ill", job="uringlog"}', values: 0x60}
      - {series: 'up{instance="well", job="uringlog"}', values: 1 0 1x58}
    promql_expr_test:
      - expr: &fired count by (alertname, instance) (max_over_time(ALERTS{alertstate="firing"}[1h]))
        eval_time: 1h
        exp_samples: [{labels: '{alertname="UringlogDown", instance="ill"}', value: 1}]

  - interval: 1m
    input_series:
      - {series: 'uringlog_ready{instance="ill"}', values: 0x60}
      - {series: 'uringlog_ready{instance="well"}', values: 0x5 1x55}
    promql_expr_test:
      - expr: *fired
        eval_time: 1h
        exp_samples: [{labels: '{alertname="UringlogNotReady", instance="ill"}', value: 1}]

  - interval: 1m
    input_series:
      - {series: 'uringlog_coordinators_loading{instance="ill"}', values: 1x60}
      - {series: 'uringlog_coordinators_loading{instance="well"}', values: 50 0x59}
    promql_expr_test:
      - expr: *fired
        eval_time: 1h
        exp_samples: [{labels: '{alertname="UringlogNotReady", instance="ill"}', value: 1}]

  - interval: 1m
    input_series:
      - {series: 'uringlog_partition_held_bytes{instance="ill"}', values: 50+1x60}
      - {series: 'uringlog_partition_held_limit_bytes{instance="ill"}', values: 100x60}
      - {series: 'uringlog_partition_held_bytes{instance="well"}', values: 95x3 79x56}
      - {series: 'uringlog_partition_held_limit_bytes{instance="well"}', values: 100x60}
    promql_expr_test:
      - expr: *fired
        eval_time: 1h
        exp_samples: [{labels: '{alertname="UringlogBacklogNearLimit", instance="ill"}', value: 1}]

  - interval: 1m
    input_series:
      - {series: 'uringlog_max_held_ratio{instance="ill"}', values: 0.5+0.01x60}
      - {series: 'uringlog_max_held_ratio{instance="well"}', values: 0.95x3 0.79x56}
    promql_expr_test:
      - expr: *fired
        eval_time: 1h
        exp_samples: [{labels: '{alertname="UringlogBacklogNearLimit", instance="ill"}', value: 1}]

  - interval: 1m
    input_series:
      - {series: 'uringlog_hold_blocked_partitions{instance="ill"}', values: 0x9 2x50}
      - {series: 'uringlog_hold_blocked_partitions{instance="well"}', values: 0 1 0x58}
    promql_expr_test:
      - expr: *fired
        eval_time: 1h
        exp_samples: [{labels: '{alertname="UringlogHoldBlocksProducers", instance="ill"}', value: 1}]

  # A scraper that gets names gets no second alert from the total.
  - interval: 1m
    input_series:
      - {series: 'uringlog_hold_blocked_partitions{instance="ill"}', values: 0x9 1x50}
      - {series: 'uringlog_hold_blocked_partitions{instance="well"}', values: 0 1 0x58}
      - {series: 'uringlog_partition_hold_blocked{instance="ill", topic="t", partition="0"}', values: 0x9 1x50}
    promql_expr_test:
      - expr: *fired
        eval_time: 1h
        exp_samples: [{labels: '{alertname="UringlogHoldBlocksProducers", instance="ill"}', value: 1}]

  - interval: 1m
    input_series:
      - {series: 'uringlog_partition_hold_blocked{instance="ill"}', values: 0x9 1x50}
      - {series: 'uringlog_partition_hold_blocked{instance="well"}', values: 0 1 0x58}
    promql_expr_test:
      - expr: *fired
        eval_time: 1h
        exp_samples: [{labels: '{alertname="UringlogHoldBlocksProducers", instance="ill"}', value: 1}]

  - interval: 1m
    input_series:
      - {series: 'uringlog_shard_up{instance="ill"}', values: 0x60}
      - {series: 'uringlog_shard_up{instance="well"}', values: 1 0 1x58}
    promql_expr_test:
      - expr: *fired
        eval_time: 1h
        exp_samples: [{labels: '{alertname="UringlogShardHangs", instance="ill"}', value: 1}]

  - interval: 1m
    input_series:
      - {series: 'uringlog_partitions{instance="ill", state="offline"}', values: 0x9 1x50}
      - {series: 'uringlog_partitions{instance="well", state="offline"}', values: 0x60}
    promql_expr_test:
      - expr: *fired
        eval_time: 1h
        exp_samples: [{labels: '{alertname="UringlogPartitionsOffline", instance="ill"}', value: 1}]

  - interval: 1m
    input_series:
      - {series: 'uringlog_partitions{instance="ill", state="read_only"}', values: 0 1 0 1 0}
      - {series: 'uringlog_partitions{instance="well", state="read_only"}', values: 0x60}
    promql_expr_test:
      - expr: *fired
        eval_time: 1h
        exp_samples: [{labels: '{alertname="UringlogPartitionsReadOnly", instance="ill"}', value: 1}]

  - interval: 1m
    input_series:
      - {series: 'uringlog_disk_free_bytes{instance="ill"}', values: 9x60}
      - {series: 'uringlog_disk_size_bytes{instance="ill"}', values: 100x60}
      - {series: 'uringlog_disk_free_bytes{instance="well"}', values: 11x60}
      - {series: 'uringlog_disk_size_bytes{instance="well"}', values: 100x60}
    promql_expr_test:
      - expr: *fired
        eval_time: 1h
        exp_samples: [{labels: '{alertname="UringlogDiskAlmostFull", instance="ill"}', value: 1}]

  - interval: 1m
    input_series:
      - {series: 'uringlog_disk_free_bytes{instance="ill"}', values: 390-2x60}
      - {series: 'uringlog_disk_size_bytes{instance="ill"}', values: 1000x60}
      - {series: 'uringlog_disk_free_bytes{instance="well"}', values: 390-1x60}
      - {series: 'uringlog_disk_size_bytes{instance="well"}', values: 1000x60}
    promql_expr_test:
      - expr: *fired
        eval_time: 1h
        exp_samples: [{labels: '{alertname="UringlogDiskFillsUp", instance="ill"}', value: 1}]

  - interval: 1m
    input_series:
      - {series: 'uringlog_group_lag_records{instance="ill", group="g"}', values: 0+1000x60}
      - {series: 'uringlog_max_group_lag_records{instance="ill"}', values: 0+1000x60}
      - {series: 'uringlog_group_lag_records{instance="well", group="g"}', values: 90000-1000x60}
      - {series: 'uringlog_max_group_lag_records{instance="well"}', values: 90000-1000x60}
    promql_expr_test:
      - expr: *fired
        eval_time: 1h
        exp_samples: [{labels: '{alertname="UringlogGroupFallsBehind", instance="ill"}', value: 1}]

  - interval: 1m
    input_series:
      - {series: 'uringlog_max_group_lag_records{instance="ill"}', values: 20000x60}
      - {series: 'uringlog_max_group_lag_records{instance="well"}', values: 9000x60}
    promql_expr_test:
      - expr: *fired
        eval_time: 1h
        exp_samples: [{labels: '{alertname="UringlogGroupFallsBehind", instance="ill"}', value: 1}]

  - interval: 1m
    input_series:
      - {series: 'uringlog_group_lag_unknown_partitions{instance="ill"}', values: 1x60}
      - {series: 'uringlog_group_members{instance="ill"}', values: 1x60}
      - {series: 'uringlog_group_lag_unknown_partitions{instance="well"}', values: 1x5 0x55}
      - {series: 'uringlog_group_members{instance="well"}', values: 1x60}
    promql_expr_test:
      - expr: *fired
        eval_time: 1h
        exp_samples: [{labels: '{alertname="UringlogGroupLagUnknown", instance="ill"}', value: 1}]

  - interval: 1m
    input_series:
      - {series: 'uringlog_stage_sync_seconds_bucket{instance="ill", le="0.5"}', values: 0+900x60}
      - {series: 'uringlog_stage_sync_seconds_bucket{instance="ill", le="1.0"}', values: 0+1000x60}
      - {series: 'uringlog_stage_sync_seconds_bucket{instance="ill", le="+Inf"}', values: 0+1000x60}
      - {series: 'uringlog_stage_sync_seconds_bucket{instance="well", le="0.5"}', values: 0+999x60}
      - {series: 'uringlog_stage_sync_seconds_bucket{instance="well", le="1.0"}', values: 0+1000x60}
      - {series: 'uringlog_stage_sync_seconds_bucket{instance="well", le="+Inf"}', values: 0+1000x60}
    promql_expr_test:
      - expr: *fired
        eval_time: 1h
        exp_samples: [{labels: '{alertname="UringlogSyncsSlow", instance="ill"}', value: 1}]

  - interval: 1m
    input_series:
      - {series: 'uringlog_last_loss_timestamp_seconds{instance="ill"}', values: 1x60}
      - {series: 'uringlog_last_loss_timestamp_seconds{instance="well"}', values: 0x60}
    promql_expr_test:
      - expr: *fired
        eval_time: 1h
        exp_samples: [{labels: '{alertname="UringlogRecordsLost", instance="ill"}', value: 1}]

  - interval: 1m
    input_series:
      - {series: 'uringlog_damaged_partitions{instance="ill"}', values: 1x60}
      - {series: 'uringlog_damaged_partitions{instance="well"}', values: 0x60}
    promql_expr_test:
      - expr: *fired
        eval_time: 1h
        exp_samples: [{labels: '{alertname="UringlogPartitionsDamaged", instance="ill"}', value: 1}]

  - interval: 1m
    input_series:
      - {series: 'uringlog_cleaner_uncleanable_partitions{instance="ill"}', values: 1x60}
      - {series: 'uringlog_cleaner_uncleanable_partitions{instance="well"}', values: 0x60}
    promql_expr_test:
      - expr: *fired
        eval_time: 1h
        exp_samples: [{labels: '{alertname="UringlogCompactionStopped", instance="ill"}', value: 1}]

  - interval: 1m
    input_series:
      - {series: 'process_open_fds{instance="ill"}', values: 80x60}
      - {series: 'process_max_fds{instance="ill"}', values: 100x60}
      - {series: 'uringlog_ready{instance="ill"}', values: 1x60}
      - {series: 'process_open_fds{instance="cached"}', values: 81x60}
      - {series: 'process_max_fds{instance="cached"}', values: 100x60}
      - {series: 'uringlog_ready{instance="cached"}', values: 1x60}
      - {series: 'uringlog_limit_used{instance="cached", limit="descriptors"}', values: 6x60}
      - {series: 'uringlog_limit_max{instance="cached", limit="descriptors"}', values: 25x60}
      - {series: 'process_open_fds{instance="well"}', values: 79x60}
      - {series: 'process_max_fds{instance="well"}', values: 100x60}
      - {series: 'uringlog_ready{instance="well"}', values: 1x60}
    promql_expr_test:
      - expr: *fired
        eval_time: 1h
        exp_samples: [{labels: '{alertname="UringlogOpenFilesNearLimit", instance="ill"}', value: 1}]

  - interval: 1m
    input_series:
      - {series: 'uringlog_limit_used{instance="ill", limit="groups"}', values: 80x60}
      - {series: 'uringlog_limit_max{instance="ill", limit="groups"}', values: 100x60}
      - {series: 'uringlog_limit_used{instance="well", limit="groups"}', values: 79x60}
      - {series: 'uringlog_limit_max{instance="well", limit="groups"}', values: 100x60}
    promql_expr_test:
      - expr: *fired
        eval_time: 1h
        exp_samples: [{labels: '{alertname="UringlogLimitNear", instance="ill"}', value: 1}]

  - interval: 1m
    input_series:
      - {series: 'uringlog_unread_offsets_deleted_total{instance="ill"}', values: 0x30 1x29}
      - {series: 'uringlog_unread_offsets_deleted_total{instance="well"}', values: 0x60}
    promql_expr_test:
      - expr: *fired
        eval_time: 1h
        exp_samples: [{labels: '{alertname="UringlogUnreadOffsetsDeleted", instance="ill"}', value: 1}]

  - interval: 1m
    input_series:
      - {series: 'uringlog_unread_offsets_deleted_total{instance="ill", group="g"}', values: _x30 1x29}
      - {series: 'uringlog_unread_offsets_deleted_total{instance="well"}', values: 0x60}
    promql_expr_test:
      - expr: *fired
        eval_time: 1h
        exp_samples: [{labels: '{alertname="UringlogUnreadOffsetsDeleted", instance="ill"}', value: 1}]

  - interval: 1m
    input_series:
      - {series: 'uringlog_forward_backlog_age_seconds{instance="ill"}', values: 3000+60x60}
      - {series: 'uringlog_forward_backlog_age_seconds{instance="well"}', values: 9000x9 3500x50}
    promql_expr_test:
      - expr: *fired
        eval_time: 1h
        exp_samples: [{labels: '{alertname="UringlogForwardingFallsBehind", instance="ill"}', value: 1}]

  - interval: 1m
    input_series:
      - {series: 'uringlog_forward_lost_records_total{instance="ill"}', values: 0x30 1x29}
      - {series: 'uringlog_forward_lost_records_total{instance="well"}', values: 0x60}
    promql_expr_test:
      - expr: *fired
        eval_time: 1h
        exp_samples: [{labels: '{alertname="UringlogHubLostRecords", instance="ill"}', value: 1}]

  - interval: 1m
    input_series:
      - {series: 'uringlog_forward_lost_records_total{instance="ill"}', values: _x30 1x29}
      - {series: 'uringlog_forward_lost_records_total{instance="well"}', values: 0x60}
    promql_expr_test:
      - expr: *fired
        eval_time: 1h
        exp_samples: [{labels: '{alertname="UringlogHubLostRecords", instance="ill"}', value: 1}]

  - interval: 1m
    input_series:
      - {series: 'uringlog_forward_possible_repeats_total{instance="ill"}', values: 0x30 1x29}
      - {series: 'uringlog_forward_possible_repeats_total{instance="well"}', values: 0x60}
    promql_expr_test:
      - expr: *fired
        eval_time: 1h
        exp_samples: [{labels: '{alertname="UringlogForwardingMayRepeatRecords", instance="ill"}', value: 1}]

  - interval: 1m
    input_series:
      - {series: 'uringlog_forward_possible_repeats_total{instance="ill"}', values: _x30 1x29}
      - {series: 'uringlog_forward_possible_repeats_total{instance="well"}', values: 0x60}
    promql_expr_test:
      - expr: *fired
        eval_time: 1h
        exp_samples: [{labels: '{alertname="UringlogForwardingMayRepeatRecords", instance="ill"}', value: 1}]

  - interval: 1m
    input_series:
      - {series: 'uringlog_forward_problems{instance="ill"}', values: 0x30 1x29}
      - {series: 'uringlog_forward_problems{instance="well"}', values: 0x30 1x3 0x25}
    promql_expr_test:
      - expr: *fired
        eval_time: 1h
        exp_samples: [{labels: '{alertname="UringlogForwardingWaits", instance="ill"}', value: 1}]

  - interval: 1m
    input_series:
      - {series: 'uringlog_forward_skipped_records_total{instance="ill"}', values: 0x30 1x29}
      - {series: 'uringlog_forward_skipped_records_total{instance="well"}', values: 0x60}
    promql_expr_test:
      - expr: *fired
        eval_time: 1h
        exp_samples: [{labels: '{alertname="UringlogForwardingSkipsRecords", instance="ill"}', value: 1}]

  - interval: 1m
    input_series:
      - {series: 'uringlog_forward_skipped_records_total{instance="ill"}', values: _x30 1x29}
      - {series: 'uringlog_forward_skipped_records_total{instance="well"}', values: 0x60}
    promql_expr_test:
      - expr: *fired
        eval_time: 1h
        exp_samples: [{labels: '{alertname="UringlogForwardingSkipsRecords", instance="ill"}', value: 1}]

  - interval: 1m
    input_series:
      - {series: 'uringlog_committed_offsets_beyond_end{instance="ill"}', values: 0x30 1 0x29}
      - {series: 'uringlog_committed_offsets_beyond_end{instance="well"}', values: 0x60}
    promql_expr_test:
      - expr: *fired
        eval_time: 1h
        exp_samples: [{labels: '{alertname="UringlogOffsetsBeyondEnd", instance="ill"}', value: 1}]

  - interval: 1m
    input_series:
      - {series: 'uringlog_file_mismatches{instance="ill"}', values: 1x60}
      - {series: 'uringlog_file_mismatches{instance="well"}', values: 0x60}
    promql_expr_test:
      - expr: *fired
        eval_time: 1h
        exp_samples: [{labels: '{alertname="UringlogFilesDisagree", instance="ill"}', value: 1}]

  - interval: 1m
    input_series:
      - {series: 'uringlog_certificate_expiry_timestamp_seconds{instance="ill"}', values: 1100000x60}
      - {series: 'uringlog_certificate_expiry_timestamp_seconds{instance="well"}', values: 1300000x60}
    promql_expr_test:
      - expr: *fired
        eval_time: 1h
        exp_samples: [{labels: '{alertname="UringlogCertificateExpires", instance="ill"}', value: 1}]

  - interval: 1m
    input_series:
      - {series: 'uringlog_oldest_open_transaction_age_seconds{instance="ill"}', values: 0+60x60}
      - {series: 'uringlog_oldest_open_transaction_age_seconds{instance="well"}', values: 0+60x10 0x49}
    promql_expr_test:
      - expr: *fired
        eval_time: 1h
        exp_samples: [{labels: '{alertname="UringlogTransactionOpenTooLong", instance="ill"}', value: 1}]

  - interval: 1m
    input_series:
      - {series: 'uringlog_remote_problems{instance="ill", work="upload"}', values: 1x60}
      - {series: 'uringlog_remote_problems{instance="well", work="upload"}', values: 1x5 0x54}
    promql_expr_test:
      - expr: *fired
        eval_time: 1h
        exp_samples: [{labels: '{alertname="UringlogBucketFails", instance="ill"}', value: 1}]

  - interval: 1m
    input_series:
      - {series: 'uringlog_remote_problems{instance="ill", work="integrity"}', values: 1x60}
      - {series: 'uringlog_remote_problems{instance="well", work="integrity"}', values: 0x60}
    promql_expr_test:
      - expr: *fired
        eval_time: 1h
        exp_samples: [{labels: '{alertname="UringlogBucketObjectsDamaged", instance="ill"}', value: 1}]

  - interval: 1m
    input_series:
      - {series: 'uringlog_remote_upload_lag_seconds{instance="ill"}', values: 2000+60x60}
      - {series: 'uringlog_remote_upload_lag_seconds{instance="well"}', values: 9000x60}
      - {series: 'uringlog_remote_upload_lag_bytes{instance="ill"}', values: 500x60}
      - {series: 'uringlog_remote_upload_lag_bytes{instance="well"}', values: 9000-100x60}
    promql_expr_test:
      - expr: *fired
        eval_time: 1h
        exp_samples: [{labels: '{alertname="UringlogUploadsFallBehind", instance="ill"}', value: 1}]

  - interval: 1m
    input_series:
      - {series: 'uringlog_remote_misconfigured_partitions{instance="ill"}', values: 1x60}
      - {series: 'uringlog_remote_misconfigured_partitions{instance="well"}', values: 0x60}
    promql_expr_test:
      - expr: *fired
        eval_time: 1h
        exp_samples: [{labels: '{alertname="UringlogTieringMisconfigured", instance="ill"}', value: 1}]

  - interval: 1m
    input_series:
      - {series: 'uringlog_share_partitions_held_up{instance="ill"}', values: 1x60}
      - {series: 'uringlog_share_partitions_held_up{instance="well"}', values: 0 1 1 0x57}
    promql_expr_test:
      - expr: *fired
        eval_time: 1h
        exp_samples: [{labels: '{alertname="UringlogShareGroupHeldUp", instance="ill"}', value: 1}]

  - interval: 1m
    input_series:
      - {series: 'uringlog_share_partitions_stalled{instance="ill"}', values: 1x60}
      - {series: 'uringlog_share_partitions_stalled{instance="well"}', values: 0 1 1 0x57}
    promql_expr_test:
      - expr: *fired
        eval_time: 1h
        exp_samples: [{labels: '{alertname="UringlogShareGroupStalled", instance="ill"}', value: 1}]

  - interval: 1m
    input_series:
      - {series: 'uringlog_share_records_total{instance="ill", outcome="exhausted"}', values: 0x30 1x29}
      - {series: 'uringlog_share_records_total{instance="well", outcome="released"}', values: 0+9x60}
    promql_expr_test:
      - expr: *fired
        eval_time: 1h
        exp_samples: [{labels: '{alertname="UringlogShareRecordsSkipped", instance="ill"}', value: 1}]

  - interval: 1m
    input_series:
      - {series: 'uringlog_share_records_total{instance="ill", outcome="deleted"}', values: 0x30 1x29}
    promql_expr_test:
      - expr: *fired
        eval_time: 1h
        exp_samples: [{labels: '{alertname="UringlogShareRecordsSkipped", instance="ill"}', value: 1}]
