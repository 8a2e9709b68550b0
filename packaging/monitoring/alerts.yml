# Alert rules for Prometheus; name this file under rule_files. UringlogDown expects the scrape job
# to be called uringlog. Fit the thresholds of lag and latency to your load.
groups:
  - name: uringlog
    rules:
      - alert: UringlogDown
        expr: up{job="uringlog"} == 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} can't be scraped"
          description: The process has ended, its HTTP port is out of reach, or the token is wrong.

      - alert: UringlogNotReady
        expr: uringlog_ready == 0 or uringlog_coordinators_loading > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} is still recovering or loading groups or transactions"
          description: See /readyz and the log. Groups that are not loaded have no lag metrics.

      - alert: UringlogShardHangs
        expr: uringlog_shard_up == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "Shard {{ $labels.shard }} of {{ $labels.instance }} doesn't answer"
          description: Its partitions and groups are not served. Look for I/O errors in the kernel's log.

      - alert: UringlogPartitionsOffline
        expr: uringlog_partitions{state="offline"} > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "Offline partitions on {{ $labels.instance }}: {{ $value }}"
          description: The status page and the log give the cause. Remove it, then restart the broker.

      - alert: UringlogRecordsLost
        # Not by the counter: a loss that a start finds is counted before the first scrape.
        expr: time() - max without (shard) (uringlog_last_loss_timestamp_seconds > 0) < 86400
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} found records lost or unreadable {{ $value | humanizeDuration }} ago"
          description: The log names the partition, and its lost.jsonl the offsets. Check the disk.

      - alert: UringlogPartitionsDamaged
        expr: uringlog_damaged_partitions > 0
        labels: {severity: warning}
        annotations:
          summary: "Partitions on {{ $labels.instance }} with damage that is not served: {{ $value }}"
          description: The status page names them. Stop the broker and run uringlog repair, or restore the segment if a backup has all of it.

      - alert: UringlogPartitionsReadOnly
        # A partition that retries on a full disk is writable for moments.
        expr: max_over_time(uringlog_partitions{state="read_only"}[2m]) > 0
        labels: {severity: critical}
        annotations:
          summary: "Read-only partitions on {{ $labels.instance }}: {{ $value }}"
          description: Disk space or open files ran out. Writing resumes by itself when there is room.

      - alert: UringlogBacklogNearLimit
        # The last line stands in where the scraper is shown no names.
        expr: >
          uringlog_partition_held_bytes / (uringlog_partition_held_limit_bytes > 0) > 0.8
          or on (job, instance) uringlog_max_held_ratio > 0.8
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The backlog of {{ if $labels.topic }}{{ $labels.topic }}-{{ $labels.partition }}{{ else }}a partition{{ end }} on {{ $labels.instance }} is at {{ $value | humanizePercentage }} of retention.bytes"
          description: At the limit, producers are refused or unread records are dropped. The status page names the holding group. Let it catch up, or raise retention.bytes.

      - alert: UringlogHoldBlocksProducers
        # The last line stands in where the scraper is shown no names.
        expr: >
          uringlog_partition_hold_blocked == 1
          or on (job, instance) uringlog_hold_blocked_partitions > 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "{{ if $labels.topic }}{{ $labels.topic }}-{{ $labels.partition }}{{ else }}A partition{{ end }} on {{ $labels.instance }} refuses producers"
          description: Its backlog has reached retention.bytes. The status page names the holding group. Let it catch up, or raise retention.bytes.

      - alert: UringlogDiskAlmostFull
        expr: uringlog_disk_free_bytes / uringlog_disk_size_bytes < 0.1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value | humanizePercentage }} of the disk of {{ $labels.instance }} is free"
          description: Add space, or give up records by lowering the retention of the largest topics (uringlog top --sort size). For a tiered topic check the uploads instead, because its retention empties the bucket first.

      - alert: UringlogDiskFillsUp
        expr: >
          predict_linear(uringlog_disk_free_bytes[1h], 4 * 3600) < 0
          and uringlog_disk_free_bytes / uringlog_disk_size_bytes < 0.4
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "At this rate the disk of {{ $labels.instance }} is full within 4 hours"
          description: uringlog top shows the partitions that grow fastest.

      - alert: UringlogGroupFallsBehind
        # The last line stands in where the scraper is shown no names.
        expr: >
          (uringlog_group_lag_records > 10000 and delta(uringlog_group_lag_records[10m]) >= 0)
          or on (job, instance)
          (uringlog_max_group_lag_records > 10000 and delta(uringlog_max_group_lag_records[10m]) >= 0)
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: '{{ or $labels.group "A group" }} is {{ $value | humanize }} records behind and not catching up'
          description: >
            uringlog group describe shows where. Delete the group if it is abandoned. The group
            uringlog-forward is the forwarder's, whose problems are on the status page.

      - alert: UringlogGroupLagUnknown
        expr: uringlog_group_lag_unknown_partitions > 0 and uringlog_group_members > 0
        for: 30m
        labels: {severity: info}
        annotations:
          summary: "{{ $labels.group }} reads partitions without committing offsets"
          description: Its lag there is unknown, so no alert would notice it falling behind.

      - alert: UringlogUnreadOffsetsDeleted
        # A group's series appears with its first loss, which increase() does not see.
        expr: >
          increase(uringlog_unread_offsets_deleted_total[15m]) > 0
          or (uringlog_unread_offsets_deleted_total > 0 unless uringlog_unread_offsets_deleted_total offset 15m)
        labels: {severity: warning}
        annotations:
          summary: '{{ or $labels.group "A group" }} on {{ $labels.instance }} has lost records that it had not read'
          description: Retention or a trim has deleted them. The status page and the log name the topic and the number.

      - alert: UringlogForwardingWaits
        # Links drop now and then, and the forwarder retries by itself.
        expr: uringlog_forward_problems > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} cannot forward records to its hub"
          description: The status page names the cause and the remedy.

      - alert: UringlogForwardingFallsBehind
        # The age comes from the records' timestamps. Fit the threshold to the outages that you expect.
        expr: uringlog_forward_backlog_age_seconds > 3600
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "Records on {{ $labels.instance }} have waited {{ $value | humanizeDuration }} for the hub"
          description: The status page shows each backlog. If it names no problem, the link is too slow, or the timestamps are old.

      - alert: UringlogForwardingSkipsRecords
        # The second line catches records that were skipped before the first scrape.
        expr: >
          increase(uringlog_forward_skipped_records_total[15m]) > 0
          or (uringlog_forward_skipped_records_total > 0 unless uringlog_forward_skipped_records_total offset 15m)
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has given up records without forwarding them"
          description: The hub refused them, or forward skip, a forward reset of the position or the deletion of a backlog gave them up. The server's log names their offsets and the cause.

      - alert: UringlogHubLostRecords
        expr: >
          increase(uringlog_forward_lost_records_total[15m]) > 0
          or (uringlog_forward_lost_records_total > 0 unless uringlog_forward_lost_records_total offset 15m)
        labels: {severity: warning}
        annotations:
          summary: "The hub of {{ $labels.instance }} has or may have lost records that are not sent again"
          description: The server's log names the partitions and the cause.

      - alert: UringlogForwardingMayRepeatRecords
        expr: >
          increase(uringlog_forward_possible_repeats_total[15m]) > 0
          or (uringlog_forward_possible_repeats_total > 0 unless uringlog_forward_possible_repeats_total offset 15m)
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} may have sent records to its hub twice"
          description: The server's log names the partitions and the cause. Consumers at the hub can detect repeats by uringlog.forward.origin.header.

      - alert: UringlogShareGroupHeldUp
        expr: uringlog_share_partitions_held_up > 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "Partitions on {{ $labels.instance }} where a slow record holds up a share group: {{ $value }}"
          description: The status page names the group, the offset and the consumer that has the record.

      - alert: UringlogShareGroupStalled
        expr: uringlog_share_partitions_stalled > 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "Partitions on {{ $labels.instance }} that give a share group no records: {{ $value }}"
          description: The group's state cannot be loaded. The status page names the group and the remedy.

      - alert: UringlogShareRecordsSkipped
        expr: increase(uringlog_share_records_total{outcome=~"exhausted|deleted"}[15m]) > 0
        labels: {severity: warning}
        annotations:
          summary: "A share group on {{ $labels.instance }} has given records up"
          description: They reached the delivery limit, or were deleted unfinished. The broker's log names their offsets.

      - alert: UringlogTransactionOpenTooLong
        expr: uringlog_oldest_open_transaction_age_seconds > 600
        labels: {severity: warning}
        annotations:
          summary: "A transaction on {{ $labels.instance }} has been open for {{ $value | humanizeDuration }}"
          description: Consumers with read_committed wait for it. See uringlog transaction list, describe and abort.

      - alert: UringlogSyncsSlow
        expr: histogram_quantile(0.99, sum without (shard) (rate(uringlog_stage_sync_seconds_bucket[5m]))) > 0.5
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "Durable writes on {{ $labels.instance }} take {{ $value | humanizeDuration }} (p99)"
          description: Producers wait this long. The disk is saturated or failing; uringlog doctor measures it.

      - alert: UringlogCompactionStopped
        expr: sum without (shard) (uringlog_cleaner_uncleanable_partitions) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Partitions on {{ $labels.instance }} that can't be compacted: {{ $value }}"
          description: They keep growing. The log names them and the cause.

      - alert: UringlogOpenFilesNearLimit
        # The cache of open segment files may take three quarters on purpose.
        expr: >
          process_open_fds / process_max_fds >= 0.8 and uringlog_ready
          unless ignoring (limit) uringlog_limit_used{limit="descriptors"} / uringlog_limit_max < 0.8
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} uses {{ $value | humanizePercentage }} of its file descriptors"
          description: Raise LimitNOFILE= or ulimit -Hn.

      - alert: UringlogLimitNear
        # Descriptors have the rule above.
        expr: uringlog_limit_used{limit!="descriptors"} / uringlog_limit_max >= 0.8
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} is at {{ $value | humanizePercentage }} of its limit of {{ $labels.limit }}"
          description: Further ones are refused at the limit. The status page and the log say where, and what to do.

      - alert: UringlogOffsetsBeyondEnd
        # No delay: the count falls again as soon as the group has skipped the records and commits.
        expr: max_over_time(uringlog_committed_offsets_beyond_end[15m]) > 0
        labels: {severity: critical}
        annotations:
          summary: "Committed offsets beyond their log's end on {{ $labels.instance }}: {{ $value }}"
          description: Their groups skip new records. The status page and the log have the command that resets them.

      - alert: UringlogFilesDisagree
        expr: uringlog_file_mismatches > 0
        labels: {severity: warning}
        annotations:
          summary: "Indexes, snapshots or checkpoints on {{ $labels.instance }} that disagreed with a log: {{ $value }}"
          description: The status page and the log name them. Check the disk. A restart clears the count.

      - alert: UringlogCertificateExpires
        expr: uringlog_certificate_expiry_timestamp_seconds - time() < 14 * 86400
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The certificate of {{ $labels.listener }} on {{ $labels.instance }} has {{ $value | humanizeDuration }} left"
          description: Replace its file; no restart is needed. If you have, the log says why it was not taken.

      - alert: UringlogBucketFails
        expr: uringlog_remote_problems{work!="integrity"} > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "Tiered storage on {{ $labels.instance }} has a problem with {{ $labels.work }}"
          description: The status page and the log give the cause and the remedy. The disk fills while uploads fail.

      - alert: UringlogBucketObjectsDamaged
        expr: uringlog_remote_problems{work="integrity"} > 0
        labels: {severity: critical}
        annotations:
          summary: "Partitions on {{ $labels.instance }} with missing or damaged objects: {{ $value }}"
          description: The status page names them. Check the bucket's lifecycle rules, and run uringlog verify --remote.

      - alert: UringlogUploadsFallBehind
        expr: uringlog_remote_upload_lag_seconds > 1800 and delta(uringlog_remote_upload_lag_bytes[15m]) >= 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "Uploads of {{ $labels.instance }} are {{ $value | humanizeDuration }} behind and not catching up"
          description: Look for a failure or an open transaction on the status page. Otherwise the link or the rate limit is too slow.

      - alert: UringlogTieringMisconfigured
        expr: uringlog_remote_misconfigured_partitions > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Tiered partitions on {{ $labels.instance }} that can't use a bucket: {{ $value }}"
          description: The broker runs without --remote, or the topics are compacted. The status page says which.
