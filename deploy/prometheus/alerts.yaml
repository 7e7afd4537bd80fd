# Alert rules for Latchkey. Scrape each cluster as one job whose name contains "latchkey".
# The table in docs/operate/monitoring.md is generated from the summaries.
groups:
  - name: latchkey-cluster
    rules:
      - alert: LatchkeyNodeDown
        expr: up{job=~".*latchkey.*"} == 0
        for: 3m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} is down, so the cluster tolerates one failure fewer. Restart or replace it."
      - alert: LatchkeyQuorumLost
        expr: sum by (job) (up{job=~".*latchkey.*"}) <= count by (job) (up{job=~".*latchkey.*"}) / 2
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "At least half of the nodes of {{ $labels.job }} are down. Start them, or see docs/operate/disasters.md if they are lost."
      - alert: LatchkeyNoTargets
        expr: |
          group by (job) (last_over_time(up{job=~".*latchkey.*"}[1d]))
            unless group by (job) (up{job=~".*latchkey.*"})
            or absent_over_time(up{job=~".*latchkey.*"}[1d])
        for: 3m
        labels: {severity: critical}
        annotations:
          summary: "Service discovery finds no node of {{ or $labels.job `any Latchkey job` }}. If you have retired the cluster, silence this alert for a day."
      - alert: LatchkeyNodeWaiting
        expr: sum without (reason) (latchkey_waiting{job=~".*latchkey.*"}) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} runs, but does not serve clients. Its log says what it waits for."
      - alert: LatchkeyClusterWaiting
        expr: |
          sum by (job) (latchkey_waiting{job=~".*latchkey.*"}) > 0
            unless max by (job) (etcd_server_has_leader{job=~".*latchkey.*"}) == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.job }} has no leader, and nodes wait to start. They may have lost their data. See docs/operate/disasters.md."
      - alert: LatchkeyAlarm
        expr: max by (job, type) (latchkey_alarm{job=~".*latchkey.*"}) == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.job }} has raised the {{ $labels.type }} alarm and grants no locks. Fix the cause, and then run etcdctl alarm disarm."
      - alert: LatchkeyNoLeader
        expr: etcd_server_has_leader{job=~".*latchkey.*"} == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} has no leader. It is partitioned, or the quorum is lost. Check the network, and start the missing nodes."
      - alert: LatchkeyFrequentLeaderChanges
        expr: max by (job) (increase(etcd_server_leader_changes_seen_total{job=~".*latchkey.*"}[15m])) > 5
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }} keeps changing its leader. Check the network, disks and election timeout."
      - alert: LatchkeyDiskBypassed
        expr: latchkey_disk_slow{job=~".*latchkey.*"} == 1
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} routes around its slow disk. Repair it before you stop another node."
      - alert: LatchkeyDiskNearlyFull
        expr: latchkey_disk_space_level{job=~".*latchkey.*"} > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} has a nearly full disk. Free or add space before you stop another node."
      - alert: LatchkeyOutOfSpace
        expr: max by (job) (latchkey_shards_out_of_space{job=~".*latchkey.*"}) > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.job }} rejects puts and acquires, because too many disks are nearly full. Free or add space."
      - alert: LatchkeySlowLinks
        expr: latchkey_peer_links_slow{job=~".*latchkey.*"} == 1
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} avoids leading, because its links are slow. Check its network."
      - alert: LatchkeyNodeRepaired
        expr: latchkey_repairs_recent{job=~".*latchkey.*"} > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has replaced damaged data in the last 24 hours. Check its disk and memory."
      - alert: LatchkeyRepairPending
        expr: latchkey_repair_pending{job=~".*latchkey.*"} == 1
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} runs with data in which it has found damage. Restart it while all other nodes are healthy."
      - alert: LatchkeySlowDisk
        expr: histogram_quantile(0.99, rate(etcd_disk_wal_fsync_duration_seconds_bucket{job=~".*latchkey.*"}[5m])) > 0.1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "The p99 fsync latency of {{ $labels.instance }} is above 100 ms. Repair or replace the disk."
      - alert: LatchkeyQuotaNearlyFull
        expr: etcd_mvcc_db_total_size_in_bytes{job=~".*latchkey.*"} / etcd_server_quota_backend_bytes > 0.8
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} is above 80% of its quota. Compact before writes stop."
      - alert: LatchkeyRetentionExceedsQuota
        expr: latchkey_retention_projected_bytes{job=~".*latchkey.*"} / etcd_server_quota_backend_bytes > 1
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "At the recent write rate, the retention of {{ $labels.instance }} fills its quota. Pass --compact-near-quota or shorten the retention."
      - alert: LatchkeyTransactionStuck
        expr: latchkey_transactions_holding_oldest_seconds{job=~".*latchkey.*"} > 30
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "A cross-shard transaction blocks keys on {{ $labels.instance }}. A shard may have no leader. See latchkey placement status."
      - alert: LatchkeyShardWithoutLeader
        expr: max by (job, shard) (latchkey_shard_is_leader{job=~".*latchkey.*"}) == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "Shard {{ $labels.shard }} of {{ $labels.job }} has no leader. See latchkey placement status."
      - alert: LatchkeyShardsUnderReplicated
        expr: max by (job) (latchkey_placement_under_replicated_shards{job=~".*latchkey.*"}) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "Shards of {{ $labels.job }} lack replicas. See latchkey placement status."
      - alert: LatchkeySnapshotDoesNotFit
        expr: latchkey_disk_snapshot_needed_bytes{job=~".*latchkey.*"} > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} cannot catch up until {{ $value | humanize1024 }}B of its disk are free. Free that space before you stop another node."
      - alert: LatchkeyPeerLinkDown
        expr: latchkey_peer_detours{job=~".*latchkey.*"} > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} reaches a peer only through other members. Its log names the peer. Repair the link before you restart the relaying members."
      - alert: LatchkeyPeerConnectFailing
        expr: latchkey_peer_connect_failing{job=~".*latchkey.*"} > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} cannot open new connections to member {{ $labels.To }}. Check DNS and peer certificates before any restart."
      - alert: LatchkeyCertificateExpiring
        expr: latchkey_certificate_expiry_timestamp_seconds{job=~".*latchkey.*"} - time() < 14 * 86400
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "The {{ $labels.certificate }} certificate of {{ $labels.instance }}, its chain or a trusted CA expires within 14 days or has expired. Replace it."
      - alert: LatchkeyBudgetRefusing
        expr: rate(latchkey_budget_refusals_total{job=~".*latchkey.*"}[2m]) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The {{ $labels.budget }} budget of {{ $labels.instance }} keeps refusing clients. The node's console names the heaviest."
      - alert: LatchkeyBudgetQueueing
        expr: avg_over_time(latchkey_budget_waiting{job=~".*latchkey.*"}[2m]) >= 1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "Clients keep waiting for the {{ $labels.budget }} budget of {{ $labels.instance }}. The node's console names the heaviest."

  - name: latchkey-backups
    rules:
      - alert: LatchkeyBackupOverdue
        expr: |
          min by (job) (latchkey_backup_age_seconds{job=~".*latchkey.*"})
            > 2 * max by (job) (latchkey_backup_interval_seconds{job=~".*latchkey.*"})
        for: 15m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.job }} has no verified backup from the last two intervals. The leader's log has the cause."
      - alert: LatchkeyRecoveryBlocked
        expr: latchkey_recovery_blocked{job=~".*latchkey.*"} == 1
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} fails the {{ $labels.precondition }} precondition of recovery. Run latchkey check."
      - alert: LatchkeyRecoverySettingsDiffer
        expr: |
          max by (job, setting) (latchkey_recovery_setting{job=~".*latchkey.*"})
            != min by (job, setting) (latchkey_recovery_setting{job=~".*latchkey.*"})
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: "The nodes of {{ $labels.job }} differ in the recovery setting {{ $labels.setting }}. Run latchkey check."
      - alert: LatchkeyRollbackDetected
        expr: max by (job) (latchkey_rollback_detected{job=~".*latchkey.*"}) == 1
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.job }} has returned to older data than its backups show. Decide which data to keep, then move the abandoned backups away. See docs/operate/disasters.md."
      - alert: LatchkeyAutoRestored
        expr: min by (job) (latchkey_auto_restore_age_seconds{job=~".*latchkey.*"}) < 86400
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }} has restored a backup in the last 24 hours, and lost all writes after that backup. Make sure that no node starts on its old volume."
      - alert: LatchkeyBackupFailing
        expr: sum by (job) (increase(latchkey_backup_failures_total{job=~".*latchkey.*"}[6h])) > 3
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }} repeatedly failed to take or prune backups. The leader's log has the cause."

  - name: latchkey-locks
    rules:
      - alert: LatchkeyAcquiresFailing
        expr: |
          sum by (job) (rate(latchkey_lock_acquires_total{job=~".*latchkey.*", outcome="failed"}[5m]))
            / sum by (job) (rate(latchkey_lock_acquires_total{job=~".*latchkey.*"}[5m])) > 0.05
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.job }} fails more than 5% of acquire requests. Check that it has a quorum and no alarm."
      - alert: LatchkeyLongLockWait
        # The range bridges a change of the shard's leader. To set the threshold, use latchkey quota set PREFIX --long-wait.
        expr: max by (job, prefix) (max_over_time(latchkey_lock_long_waits{job=~".*latchkey.*"}[1m])) > 0
        labels: {severity: warning}
        annotations:
          summary: "A lock{{ with $labels.prefix }} under {{ . }}{{ end }} in {{ $labels.job }} has a long wait. Its holder may hang. Run latchkey check, which names both."
      - alert: LatchkeyLocksExpiring
        expr: sum by (job, prefix) (increase(latchkey_lock_expiries_total{job=~".*latchkey.*"}[15m])) > 3
        labels: {severity: warning}
        annotations:
          summary: "Held locks{{ with $labels.prefix }} under {{ . }}{{ end }} expire in {{ $labels.job }}. Clients crash or pause, or their TTLs are too short. Run latchkey locks expired."
      - alert: LatchkeyDeadlocks
        expr: sum by (job) (increase(latchkey_lock_deadlocks_total{job=~".*latchkey.*"}[15m])) > 0
        labels: {severity: warning}
        annotations:
          summary: "Clients of {{ $labels.job }} deadlock. Make them acquire their locks in one order."
