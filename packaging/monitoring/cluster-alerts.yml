# Further alert rules for a broker in a cluster; name this file under rule_files beside alerts.yml,
# whose UringlogNotReady also fires for a broker that stays fenced.
groups:
  - name: uringlog-cluster
    rules:
      - alert: UringlogControllersUnreachable
        expr: uringlog_cluster_heartbeat_age_seconds > 30
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "No controller has accepted a heartbeat of {{ $labels.instance }} for {{ $value | humanizeDuration }}"
          description: It is fenced, or the controllers are down. The status page and the log have the cause.

      - alert: UringlogQuorumLost
        expr: max without (instance) (uringlog_cluster_quorum_up) == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: No broker reaches an active controller
          description: No leader is elected and no topic changes. Start a majority of the controllers.

      - alert: UringlogControllerDown
        expr: max without (instance) (uringlog_cluster_voter_up) == 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Controller {{ $labels.voter }} is down, lags, or has lost its directory"
          description: If another controller fails, the quorum may be lost. uringlog cluster shows the voters.

      - alert: UringlogReplicasNotInSync
        expr: sum without (state) (uringlog_replicas{state!="in_sync"}) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "Replicas on {{ $labels.instance }} that are not in sync: {{ $value }}"
          description: The status page says whether they catch up or heal.

      - alert: UringlogPartitionsWithoutLeader
        expr: max without (instance) (uringlog_cluster_offline_partitions) > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "Partitions without a leader: {{ $value }}"
          description: Nobody can write or read there. uringlog cluster names the brokers that can lead them without loss.

      - alert: UringlogUnderMinIsr
        expr: max without (instance) (uringlog_cluster_under_min_isr_partitions) > 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "Partitions below min.insync.replicas: {{ $value }}"
          description: Writes with acks=all are refused. uringlog cluster says why replicas are out of sync.

      - alert: UringlogUnderReplicated
        expr: max without (instance) (uringlog_cluster_under_replicated_partitions) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "Under-replicated partitions: {{ $value }}"
          description: uringlog cluster says why replicas are out of sync.

      - alert: UringlogIsrKeepsShrinking
        expr: count_over_time((increase(uringlog_isr_shrinks_total[2m]) > 0)[30m:2m]) >= 5
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "ISRs led by {{ $labels.instance }} have shrunk again and again for 30 minutes"
          description: A follower cannot keep up or keeps failing. The status page shows its lag.

      - alert: UringlogCommittedRecordsCut
        expr: uringlog_replica_truncated_bytes > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} has cut committed records that a leader lacked"
          description: The *.truncated files in its data directory keep them. Read them with uringlog dump, then move them away.

      - alert: UringlogIsrChangesFail
        expr: rate(uringlog_isr_failed_changes_total[2m]) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "The controller keeps refusing the ISR changes of {{ $labels.instance }}"
          description: Followers cannot join or leave, and writes may wait. The log has the error.

      - alert: UringlogRetentionPaused
        expr: max without (instance) (uringlog_retention_paused) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "Default retention is paused, because a broker with replicas has never answered"
          description: >-
            Disks will fill. The pause ends when log.retention.ms, log.cleanup.policy,
            log.cleaner.min.compaction.lag.ms, log.cleaner.delete.retention.ms and offsets.retention.minutes are set.
            `uringlog cluster health` names the broker, and the settings that are still missing.

      - alert: UringlogUnservedGroups
        expr: max without (instance) (uringlog_cluster_unserved_groups) > 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "The cluster has {{ $labels.kind }} groups that uringlog does not serve"
          description: Their clients may stall. The status page names what belongs on Apache Kafka brokers.
