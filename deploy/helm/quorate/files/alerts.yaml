# Alerts for clusters of Quorate members, etcd members, or both.
#
# The rules assume one scrape job per cluster, with "etcd" or "quorate" in the job's name. If a job
# covers several clusters, add the label that distinguishes them to every "by (job, ...)" below.
# compat/monitoring/alerts_test.go checks that each alert fires on its fault, and none on a healthy cluster.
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
          description: "The member is down or unreachable. The cluster keeps working while a majority is up."

      - alert: etcdInsufficientMembers
        # Learners and replicas do not count. One that is down is remembered for a week.
        expr: >-
          sum by (job) (up{job=~".*(etcd|quorate).*"}
          unless on (job, instance) last_over_time(etcd_server_is_learner[1w]) == 1)
          < (count by (job) (up{job=~".*(etcd|quorate).*"}
          unless on (job, instance) last_over_time(etcd_server_is_learner[1w]) == 1) + 1) / 2
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.job }} has no majority: {{ $value }} voters answer."
          description: "Writes and linearizable reads fail until a majority is back; only serializable reads work."

      - alert: etcdNoLeader
        expr: etcd_server_has_leader == 0
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "Member {{ $labels.instance }} of {{ $labels.job }} sees no leader."
          description: "The member cannot reach the others, or fewer than a majority are running."

      - alert: etcdHighNumberOfLeaderChanges
        expr: max by (job) (increase(etcd_server_leader_changes_seen_total[15m])) >= 4
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.job }} has changed its leader {{ $value | humanize }} times in 15 minutes."
          description: "Leaders miss their heartbeats. Check disk latency, the network and CPU usage."

      - alert: etcdHeartbeatsLate
        expr: increase(etcd_server_heartbeat_send_failures_total[15m]) > 10
        labels:
          severity: warning
        annotations:
          summary: "The leader {{ $labels.instance }} of {{ $labels.job }} sends its heartbeats too late."
          description: "The leader lacks CPU time or waits for its disk. This can soon cause an election."

      - alert: etcdMemberCommunicationSlow
        expr: >-
          histogram_quantile(0.9, sum by (job, instance, To, le)
          (rate(etcd_network_peer_round_trip_time_seconds_bucket[15m]))) > 0.15
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "A round trip from {{ $labels.instance }} to {{ $labels.To }} takes {{ $value | humanizeDuration }}."
          description: "Every write of {{ $labels.job }} waits for a round trip to a majority."

  - name: requests
    rules:
      - alert: etcdHighNumberOfFailedProposals
        expr: increase(etcd_server_proposals_failed_total[15m]) > 5
        labels:
          severity: warning
        annotations:
          summary: "{{ $value | humanize }} writes through {{ $labels.instance }} of {{ $labels.job }} have failed in 15 minutes."
          description: "The writes timed out. Look for a missing leader, leader changes or slow disks."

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
          description: "Only server-side failures are counted, not invalid requests."

      - alert: quorateHandshakesRejected
        # One burst of rejections leaves the window before the alert fires.
        expr: increase(quorate_handshakes_rejected_total[5m]) > 0
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "The {{ $labels.port }} port of {{ $labels.instance }} of {{ $labels.job }} keeps rejecting TLS handshakes: {{ $labels.reason }}."
          description: "A client or a peer cannot connect. The line 'rejected connection' in the member's log has its address, its certificate and the remedy."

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
          description: "Every write waits for a log sync, which normally takes about 10 milliseconds."

      - alert: etcdHighFsyncDurations
        expr: >-
          histogram_quantile(0.99, sum by (job, instance, le)
          (rate(etcd_disk_wal_fsync_duration_seconds_bucket[5m]))) > 1
        for: 10m
        labels:
          severity: critical
        annotations:
          summary: "The disk of {{ $labels.instance }} of {{ $labels.job }} takes {{ $value | humanizeDuration }} for a sync."
          description: "A sync takes as long as the default election timeout, so this member cannot act as leader."

      - alert: etcdHighCommitDurations
        expr: >-
          histogram_quantile(0.99, sum by (job, instance, le)
          (rate(etcd_disk_backend_commit_duration_seconds_bucket[5m]))) > 0.25
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "A commit of the database of {{ $labels.instance }} of {{ $labels.job }} takes {{ $value | humanizeDuration }}."
          description: "The disk is slow. On etcd members, requests wait for the commit."

      - alert: quorateDiskStalled
        expr: quorate_disk_stalled_seconds > 2
        labels:
          severity: critical
        annotations:
          summary: "The disk of {{ $labels.instance }} of {{ $labels.job }} has not answered for {{ $value | humanizeDuration }}."
          description: "A write or a sync is stuck. A leader transfers leadership; the member catches up when the disk recovers."

  - name: space
    # etcd counts the database's file size against the quota; Quorate counts only the bytes in use.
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
          description: "Writes are rejected at the quota. Compact the history and defragment any etcd members, or raise the quota."

      - alert: etcdDatabaseQuotaLowSpace
        expr: >-
          (quorate_quota_used_bytes or etcd_mvcc_db_total_size_in_bytes)
          / (etcd_server_quota_backend_bytes > 0) > 0.95
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "The database of {{ $labels.instance }} of {{ $labels.job }} takes {{ $value | humanizePercentage }} of its quota."
          description: "Writes will be rejected soon. Compact the history and defragment any etcd members, or raise the quota."

      - alert: quorateDiskLowSpace
        expr: quorate_disk_free_bytes < quorate_disk_needed_bytes
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "The {{ $labels.directory }} directory of {{ $labels.instance }} of {{ $labels.job }} has only {{ $value | humanize1024 }}B free."
          description: "The member exits when the disk is full. Enlarge the disk, or remove other files from it."

      - alert: quorateRestoreFlagSet
        expr: quorate_restore_flag_set == 1
        for: 1h
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} of {{ $labels.job }} still runs with --restore-from."
          description: "The member could not rejoin after losing its disk. Remove the setting, and restart one member at a time."

      # By default, cert-manager renews exactly 30 days ahead. The delay lets the new file arrive.
      # A short-lived certificate has a shorter warning time.
      - alert: quorateCertificateExpiring
        expr: >-
          (quorate_certificate_expiry_timestamp_seconds - time()) / 86400 < 30
          unless quorate_certificate_expiry_timestamp_seconds - time() > quorate_certificate_expiry_warning_seconds
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.subject }} in {{ $labels.file }} of {{ $labels.instance }} of {{ $labels.job }} has {{ $value | printf \"%.1f\" }} days left."
          description: "New connections fail once it has expired. Renew the certificate or replace the CA, for example with quorate cert, and copy the file to the member."

      - alert: quorateCertificateExpiring
        expr: >-
          (quorate_certificate_expiry_timestamp_seconds - time()) / 86400 < 7
          unless quorate_certificate_expiry_timestamp_seconds - time() > quorate_certificate_expiry_warning_seconds
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.subject }} in {{ $labels.file }} of {{ $labels.instance }} of {{ $labels.job }} has {{ $value | printf \"%.1f\" }} days left."
          description: "New connections fail once it has expired. Renew the certificate or replace the CA, for example with quorate cert, and copy the file to the member."

      - alert: etcdNoSpaceAlarm
        expr: max by (job, server_id) (etcd_debugging_server_alarms{alarm_type="NOSPACE"}) > 0
        labels:
          severity: critical
        annotations:
          summary: "Member {{ $labels.server_id }} of {{ $labels.job }} is out of space: all writes are refused."
          description: "Compact the history, defragment any etcd members, and then run etcdctl alarm disarm."

      - alert: quorateDataDiverged
        expr: max by (job, server_id) (quorate_data_diverged) > 0
        labels:
          severity: critical
        annotations:
          summary: "The data of member {{ $labels.server_id }} of {{ $labels.job }} differs from that of other members."
          description: "Reads depend on the member that answers. Run quorate ctl doctor, and save a snapshot of every member before you replace any."

      - alert: quorateOtherHistory
        expr: max by (job, witness) (quorate_history_reports{level="warning"}) > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "A {{ $labels.witness }} of {{ $labels.job }} has another history, or writes that the cluster lacks."
          description: "Keep every data directory and the backup, and run quorate ctl doctor."

      - alert: etcdDatabaseHighFragmentationRatio
        # Quorate members are excluded: free pages do not count against their quota, and most of
        # that space returns to the file system automatically.
        expr: >-
          (etcd_mvcc_db_total_size_in_bytes - etcd_mvcc_db_total_size_in_use_in_bytes > 67108864
          and etcd_mvcc_db_total_size_in_use_in_bytes / etcd_mvcc_db_total_size_in_bytes < 0.5)
          unless quorate_quota_used_bytes
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "{{ $value | humanize1024 }}B of the database of {{ $labels.instance }} of {{ $labels.job }} are free, and count against its quota."
          description: "Run etcdctl defrag to release the space. An etcd member serves no requests while it defragments."

      - alert: etcdFileDescriptorsLow
        expr: >-
          process_open_fds{job=~".*(etcd|quorate).*"}
          / process_max_fds{job=~".*(etcd|quorate).*"} > 0.8
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} of {{ $labels.job }} has {{ $value | humanizePercentage }} of its file descriptors in use."
          description: "At the limit, clients cannot connect. Raise LimitNOFILE, or find the client that opens the connections."

  - name: data
    rules:
      - alert: etcdCorruptAlarm
        expr: max by (job, server_id) (etcd_debugging_server_alarms{alarm_type="CORRUPT"}) > 0
        labels:
          severity: critical
        annotations:
          summary: "Member {{ $labels.server_id }} of {{ $labels.job }} has data that differs from the other members."
          description: "Requests are rejected until the alarm is cleared. Replace the member that differs, and keep its directory until the others accept writes."

      - alert: etcdSnapshotTransferFailed
        # The series first appears with a failure, so increase() would miss that failure.
        expr: >-
          etcd_network_snapshot_send_failures
          - (etcd_network_snapshot_send_failures offset 15m or 0 * etcd_network_snapshot_send_failures) > 0
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} of {{ $labels.job }} could not send a snapshot to {{ $labels.To }}."
          description: "A member that lags far behind cannot catch up without a snapshot."

      - alert: etcdDefragmentationLong
        expr: etcd_disk_defrag_inflight > 0
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} of {{ $labels.job }} has been defragmenting for more than 10 minutes."
          description: "An etcd member serves no requests while it defragments. A Quorate member keeps serving."

  - name: backup
    # Only members with --backup-to have these metrics.
    rules:
      - alert: quorateBackupBehind
        # A member that is cut off does not learn what the others have uploaded.
        expr: >-
          max by (job) (quorate_backup_lag_seconds
          and on (job, instance) etcd_server_has_leader == 1) > 60
        for: 2m
        labels:
          severity: critical
        annotations:
          summary: "The backup of {{ $labels.job }} lacks the changes of the last {{ $value | humanizeDuration }}."
          description: "These changes are lost if all disks fail. Look for 'backup: failed' in the members' logs."

      - alert: quorateBackupFailing
        # A failure may move from member to member with the duty to upload.
        expr: max by (job, activity) (quorate_backup_failing) > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "The backup activity {{ $labels.activity }} fails in {{ $labels.job }}."
          description: "quorate ctl cluster status names the member. The line 'backup: failed' in its log has the cause and the remedy."

      - alert: quorateBackupVerificationOverdue
        # The first verification begins as soon as there is a base, and has 30 minutes to finish.
        expr: >-
          time() - max by (job) (quorate_backup_verified_timestamp_seconds)
          > 2 * max by (job) (quorate_backup_verify_interval_seconds > 0)
        for: 30m
        labels:
          severity: warning
        annotations:
          summary: "No verification of the backup of {{ $labels.job }} has succeeded for two intervals."
          description: "It is unknown whether the backup can be restored. Run quorate backup verify to see why."

      - alert: quorateBackupVerificationFailed
        expr: >-
          max by (job) (quorate_backup_verification_failed_timestamp_seconds
          > quorate_backup_verified_timestamp_seconds)
        labels:
          severity: critical
        annotations:
          summary: "The last verification of the backup of {{ $labels.job }} found damage."
          description: "The cluster uploads a new base. Run quorate backup verify --all to see which moments are lost."
