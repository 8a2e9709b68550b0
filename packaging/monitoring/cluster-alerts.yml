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

      - alert: UringlogReplicasNotInSync
        expr: sum without (state) (uringlog_replicas{state!="in_sync"}) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "Replicas on {{ $labels.instance }} that are not in sync: {{ $value }}"
          description: The status page says whether they catch up, heal, or wait for an Apache Kafka broker to lead.
