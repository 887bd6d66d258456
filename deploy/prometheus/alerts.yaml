# Alerts for clusters of Quorate, of etcd, and of both together.
#
# A cluster is one scrape job, whose name has "etcd" or "quorate" in it. Whoever scrapes several
# clusters in one job gives each a job of its own, or adds the label that tells them apart to every
# "by (job, ...)" here. Each alert is tested on the fault it is for, and all of them on a cluster
# that is well: compat/alerts_test.go.
groups:
  - name: members
    rules:
      - alert: etcdMemberDown
        expr: up{job=~".*(etcd|quorate).*"} == 0
        for: 2m
        labels:
          severity: warning
        annotations:
          summary: "Member {{ $labels.instance }} of {{ $labels.job }} does not answer."
          description: "It is down, or cannot be reached. While a majority runs, the cluster serves."

      - alert: etcdInsufficientMembers
        expr: >-
          sum by (job) (up{job=~".*(etcd|quorate).*"})
          < (count by (job) (up{job=~".*(etcd|quorate).*"}) + 1) / 2
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.job }} has no majority: {{ $value }} members answer."
          description: "Nothing can be written, and nothing read but serializably."

      - alert: etcdNoLeader
        expr: etcd_server_has_leader == 0
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "Member {{ $labels.instance }} of {{ $labels.job }} knows no leader."
          description: "It is cut off from the others, or there is no majority of them."

      - alert: etcdHighNumberOfLeaderChanges
        expr: max by (job) (increase(etcd_server_leader_changes_seen_total[15m])) >= 4
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.job }} has changed its leader {{ $value | humanize }} times in 15 minutes."
          description: "Slow disks, a bad network or want of processors let leaders be late."

      - alert: etcdHeartbeatsLate
        expr: increase(etcd_server_heartbeat_send_failures_total[15m]) > 10
        labels:
          severity: warning
        annotations:
          summary: "The leader {{ $labels.instance }} of {{ $labels.job }} sends its heartbeats too late."
          description: "It wants for processors, or waits for its disk; elections are near."

      - alert: etcdMemberCommunicationSlow
        expr: >-
          histogram_quantile(0.9, sum by (job, instance, To, le)
          (rate(etcd_network_peer_round_trip_time_seconds_bucket[15m]))) > 0.15
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "From {{ $labels.instance }} to {{ $labels.To }} and back takes {{ $value | humanizeDuration }}."
          description: "Every write of {{ $labels.job }} waits for a round trip to a majority."

  - name: requests
    rules:
      - alert: etcdHighNumberOfFailedProposals
        expr: increase(etcd_server_proposals_failed_total[15m]) > 5
        labels:
          severity: warning
        annotations:
          summary: "{{ $value | humanize }} writes through {{ $labels.instance }} of {{ $labels.job }} have failed in 15 minutes."
          description: "They timed out: without a leader, while it changed, or on slow disks."

      - alert: etcdHighNumberOfFailedGRPCRequests
        expr: >-
          sum by (job, instance, grpc_service, grpc_method)
          (increase(grpc_server_handled_total{grpc_service=~"etcdserverpb.*",
          grpc_code=~"Unknown|ResourceExhausted|Internal|Unavailable|DataLoss|DeadlineExceeded"}[5m]))
          / sum by (job, instance, grpc_service, grpc_method)
          (increase(grpc_server_handled_total{grpc_service=~"etcdserverpb.*"}[5m])) > 0.05
          and sum by (job, instance, grpc_service, grpc_method)
          (increase(grpc_server_handled_total{grpc_service=~"etcdserverpb.*",
          grpc_code=~"Unknown|ResourceExhausted|Internal|Unavailable|DataLoss|DeadlineExceeded"}[5m])) > 10
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "{{ $value | humanizePercentage }} of {{ $labels.grpc_method }} fail at {{ $labels.instance }} of {{ $labels.job }}."
          description: "Only failures of the server count, not those of requests that are wrong."

  - name: disk
    rules:
      - alert: etcdHighFsyncDurations
        expr: >-
          histogram_quantile(0.99, sum by (job, instance, le)
          (rate(etcd_disk_wal_fsync_duration_seconds_bucket[5m]))) > 0.5
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "The disk of {{ $labels.instance }} of {{ $labels.job }} takes {{ $value | humanizeDuration }} for a sync."
          description: "Every write waits for one. 10 milliseconds are usual."

      - alert: etcdHighFsyncDurations
        expr: >-
          histogram_quantile(0.99, sum by (job, instance, le)
          (rate(etcd_disk_wal_fsync_duration_seconds_bucket[5m]))) > 1
        for: 10m
        labels:
          severity: critical
        annotations:
          summary: "The disk of {{ $labels.instance }} of {{ $labels.job }} takes {{ $value | humanizeDuration }} for a sync."
          description: "That is an election timeout: the member cannot lead."

      - alert: etcdHighCommitDurations
        expr: >-
          histogram_quantile(0.99, sum by (job, instance, le)
          (rate(etcd_disk_backend_commit_duration_seconds_bucket[5m]))) > 0.25
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "A commit of the database of {{ $labels.instance }} of {{ $labels.job }} takes {{ $value | humanizeDuration }}."
          description: "The disk is slow. In etcd, requests wait meanwhile."

      - alert: quorateDiskStalled
        expr: quorate_disk_stalled_seconds > 2
        labels:
          severity: critical
        annotations:
          summary: "The disk of {{ $labels.instance }} of {{ $labels.job }} has not answered for {{ $value | humanizeDuration }}."
          description: "A write or a sync is stuck. A leader hands leadership over; the member catches up if the disk comes back."

  - name: space
    # What counts against the quota is the length of the file in etcd, and what is in use in Quorate.
    rules:
      - alert: etcdDatabaseQuotaLowSpace
        expr: >-
          (quorate_quota_used_bytes or etcd_mvcc_db_total_size_in_bytes)
          / (etcd_server_quota_backend_bytes > 0) > 0.8
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "The database of {{ $labels.instance }} of {{ $labels.job }} takes {{ $value | humanizePercentage }} of its quota."
          description: "When it is full, writes are refused: compact, and defragment members of etcd, or raise the quota."

      - alert: etcdDatabaseQuotaLowSpace
        expr: >-
          (quorate_quota_used_bytes or etcd_mvcc_db_total_size_in_bytes)
          / (etcd_server_quota_backend_bytes > 0) > 0.95
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "The database of {{ $labels.instance }} of {{ $labels.job }} takes {{ $value | humanizePercentage }} of its quota."
          description: "Writes are about to be refused: compact, and defragment members of etcd, or raise the quota."

      - alert: etcdNoSpaceAlarm
        expr: max by (job, server_id) (etcd_debugging_server_alarms{alarm_type="NOSPACE"}) > 0
        labels:
          severity: critical
        annotations:
          summary: "Member {{ $labels.server_id }} of {{ $labels.job }} is out of space: all writes are refused."
          description: "Compact, defragment members of etcd, then: etcdctl alarm disarm."

      - alert: etcdDatabaseHighFragmentationRatio
        # Quorate uses free pages again, which its quota does not count, and gives most of them back.
        expr: >-
          (etcd_mvcc_db_total_size_in_bytes - etcd_mvcc_db_total_size_in_use_in_bytes > 67108864
          and etcd_mvcc_db_total_size_in_use_in_bytes / etcd_mvcc_db_total_size_in_bytes < 0.5)
          unless quorate_quota_used_bytes
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "{{ $value | humanize1024 }}B of the database of {{ $labels.instance }} of {{ $labels.job }} are free, and count against its quota."
          description: "etcdctl defrag gives them back. In etcd, that member answers nothing meanwhile."

      - alert: etcdFileDescriptorsLow
        expr: >-
          process_open_fds{job=~".*(etcd|quorate).*"}
          / process_max_fds{job=~".*(etcd|quorate).*"} > 0.8
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} of {{ $labels.job }} has {{ $value | humanizePercentage }} of its file descriptors in use."
          description: "Beyond them, clients cannot connect: raise the limit (LimitNOFILE), or look who connects."

  - name: data
    rules:
      - alert: etcdCorruptAlarm
        expr: max by (job, server_id) (etcd_debugging_server_alarms{alarm_type="CORRUPT"}) > 0
        labels:
          severity: critical
        annotations:
          summary: "Member {{ $labels.server_id }} of {{ $labels.job }} has other data than the others."
          description: "Nothing is served until it is cleared. Replace the member that differs, and keep its directory until the others accept writes."

      - alert: etcdSnapshotTransferFailed
        # The first failure makes the series, so that an increase would not see it.
        expr: >-
          etcd_network_snapshot_send_failures
          - (etcd_network_snapshot_send_failures offset 15m or 0 * etcd_network_snapshot_send_failures) > 0
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} of {{ $labels.job }} could not send a snapshot to {{ $labels.To }}."
          description: "A member that lags far behind cannot catch up without one."

      - alert: etcdDefragmentationLong
        expr: etcd_disk_defrag_inflight > 0
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} of {{ $labels.job }} has been defragmenting for more than 10 minutes."
          description: "In etcd, that member answers nothing meanwhile. In Quorate, nobody waits for it."
