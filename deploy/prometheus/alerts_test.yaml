# Run with: promtool test rules alerts_test.yaml
rule_files: [alerts.yaml]

tests:
  # One node of three fails, and later a second. Other jobs are ignored.
  - interval: 1m
    input_series:
      - {series: 'up{job="latchkey", instance="a"}', values: 0x20}
      - {series: 'up{job="latchkey", instance="b"}', values: 1x10 0x10}
      - {series: 'up{job="latchkey", instance="c"}', values: 1x20}
      - {series: 'up{job="other", instance="d"}', values: 0x20}
    alert_rule_test:
      - {alertname: LatchkeyNodeDown, eval_time: 2m, exp_alerts: []}
      - alertname: LatchkeyNodeDown
        eval_time: 5m
        exp_alerts:
          - exp_labels: {job: latchkey, instance: a, severity: warning}
            exp_annotations:
              summary: a is down, so the cluster tolerates one failure fewer. Restart or replace it.
      - {alertname: LatchkeyQuorumLost, eval_time: 10m, exp_alerts: []}
      - alertname: LatchkeyQuorumLost
        eval_time: 13m
        exp_alerts:
          - exp_labels: {job: latchkey, severity: critical}
            exp_annotations:
              summary: At least half of the nodes of latchkey are down. Start them, or see docs/operate/disasters.md if they are lost.

  # A short election does not alert.
  - interval: 1m
    input_series:
      - {series: 'etcd_server_has_leader{job="latchkey", instance="a"}', values: 1 0 1 0 0 0}
    alert_rule_test:
      - {alertname: LatchkeyNoLeader, eval_time: 1m, exp_alerts: []}
      - alertname: LatchkeyNoLeader
        eval_time: 5m
        exp_alerts:
          - exp_labels: {job: latchkey, instance: a, severity: critical}
            exp_annotations:
              summary: a has no leader. It is partitioned, or the quorum is lost. Check the network, and start the missing nodes.

  # A rolling restart changes the leader three times; later it changes every minute.
  - interval: 1m
    input_series:
      - {series: 'etcd_server_leader_changes_seen_total{job="latchkey", instance="a"}', values: 1 2 3 4x20 5+1x20}
    alert_rule_test:
      - {alertname: LatchkeyFrequentLeaderChanges, eval_time: 14m, exp_alerts: []}
      - alertname: LatchkeyFrequentLeaderChanges
        eval_time: 40m
        exp_alerts:
          - exp_labels: {job: latchkey, severity: warning}
            exp_annotations:
              summary: latchkey keeps changing its leader. Check the network, disks and election timeout.

  - interval: 1m
    input_series:
      - {series: 'latchkey_disk_slow{job="latchkey", instance="a"}', values: 1x5}
      - {series: 'latchkey_disk_slow{job="latchkey", instance="b"}', values: 0x5}
    alert_rule_test:
      - alertname: LatchkeyDiskBypassed
        eval_time: 3m
        exp_alerts:
          - exp_labels: {job: latchkey, instance: a, severity: warning}
            exp_annotations:
              summary: a routes around its slow disk. Repair it before you stop another node.

  - interval: 1m
    input_series:
      - {series: 'latchkey_repairs_recent{job="latchkey", instance="a"}', values: 1x5}
      - {series: 'latchkey_repairs_recent{job="latchkey", instance="b"}', values: 0x5}
    alert_rule_test:
      - alertname: LatchkeyNodeRepaired
        eval_time: 2m
        exp_alerts:
          - exp_labels: {job: latchkey, instance: a, severity: warning}
            exp_annotations:
              summary: a has replaced damaged data in the last 24 hours. Check its disk and memory.

  - interval: 1m
    input_series:
      - {series: 'latchkey_repair_pending{job="latchkey", instance="a"}', values: 1x5}
      - {series: 'latchkey_repair_pending{job="latchkey", instance="b"}', values: 0x5}
    alert_rule_test:
      - alertname: LatchkeyRepairPending
        eval_time: 2m
        exp_alerts:
          - exp_labels: {job: latchkey, instance: a, severity: warning}
            exp_annotations:
              summary: a runs with data in which it has found damage. Restart it while all other nodes are healthy.

  # A tenth of the fsyncs are slow on node a, and none on node b.
  - interval: 1m
    input_series:
      - {series: 'etcd_disk_wal_fsync_duration_seconds_bucket{job="latchkey", instance="a", le="0.064"}', values: 0+90x20}
      - {series: 'etcd_disk_wal_fsync_duration_seconds_bucket{job="latchkey", instance="a", le="0.512"}', values: 0+100x20}
      - {series: 'etcd_disk_wal_fsync_duration_seconds_bucket{job="latchkey", instance="a", le="+Inf"}', values: 0+100x20}
      - {series: 'etcd_disk_wal_fsync_duration_seconds_bucket{job="latchkey", instance="b", le="0.064"}', values: 0+100x20}
      - {series: 'etcd_disk_wal_fsync_duration_seconds_bucket{job="latchkey", instance="b", le="0.512"}', values: 0+100x20}
      - {series: 'etcd_disk_wal_fsync_duration_seconds_bucket{job="latchkey", instance="b", le="+Inf"}', values: 0+100x20}
    alert_rule_test:
      - alertname: LatchkeySlowDisk
        eval_time: 15m
        exp_alerts:
          - exp_labels: {job: latchkey, instance: a, severity: warning}
            exp_annotations:
              summary: The p99 fsync latency of a is above 100 ms. Repair or replace the disk.

  # Node b has no quota.
  - interval: 1m
    input_series:
      - {series: 'etcd_mvcc_db_total_size_in_bytes{job="latchkey", instance="a"}', values: 79x10 81x10}
      - {series: 'etcd_server_quota_backend_bytes{job="latchkey", instance="a"}', values: 100x20}
      - {series: 'etcd_mvcc_db_total_size_in_bytes{job="latchkey", instance="b"}', values: 81x20}
      - {series: 'etcd_server_quota_backend_bytes{job="latchkey", instance="b"}', values: '-1+0x20'}
    alert_rule_test:
      - {alertname: LatchkeyQuotaNearlyFull, eval_time: 10m, exp_alerts: []}
      - alertname: LatchkeyQuotaNearlyFull
        eval_time: 20m
        exp_alerts:
          - exp_labels: {job: latchkey, instance: a, severity: critical}
            exp_annotations:
              summary: a is above 80% of its quota. Compact before writes stop.

  # A transaction stops making progress.
  - interval: 1m
    input_series:
      - {series: 'latchkey_transactions_holding_oldest_seconds{job="latchkey", instance="a"}', values: 1x5 60+60x5}
    alert_rule_test:
      - {alertname: LatchkeyTransactionStuck, eval_time: 5m, exp_alerts: []}
      - alertname: LatchkeyTransactionStuck
        eval_time: 8m
        exp_alerts:
          - exp_labels: {job: latchkey, instance: a, severity: critical}
            exp_annotations:
              summary: A cross-shard transaction blocks keys on a. A shard may have no leader. See latchkey placement status.

  # Contention is not a failure.
  - interval: 1m
    input_series:
      - {series: 'latchkey_lock_acquires_total{job="latchkey", instance="a", outcome="granted"}', values: 0+50x30}
      - {series: 'latchkey_lock_acquires_total{job="latchkey", instance="a", outcome="timeout"}', values: 0+50x30}
      - {series: 'latchkey_lock_acquires_total{job="latchkey", instance="a", outcome="failed"}', values: 0x15 10+10x15}
    alert_rule_test:
      - {alertname: LatchkeyAcquiresFailing, eval_time: 15m, exp_alerts: []}
      - alertname: LatchkeyAcquiresFailing
        eval_time: 30m
        exp_alerts:
          - exp_labels: {job: latchkey, severity: critical}
            exp_annotations:
              summary: latchkey fails more than 5% of acquire requests. Check that it has a quorum and no alarm.

  # One expiry does not alert, but one deadlock does.
  - interval: 1m
    input_series:
      - {series: 'latchkey_lock_expiries_total{job="latchkey", instance="a"}', values: 0 1x20 2+1x10}
      - {series: 'latchkey_lock_deadlocks_total{job="latchkey", instance="a"}', values: 0 1x30}
    alert_rule_test:
      - {alertname: LatchkeyLocksExpiring, eval_time: 10m, exp_alerts: []}
      - alertname: LatchkeyLocksExpiring
        eval_time: 30m
        exp_alerts:
          - exp_labels: {job: latchkey, severity: warning}
            exp_annotations:
              summary: Held locks expire in latchkey. Clients crash or pause, or their TTLs are too short. Run latchkey locks expired.
      - alertname: LatchkeyDeadlocks
        eval_time: 10m
        exp_alerts:
          - exp_labels: {job: latchkey, severity: warning}
            exp_annotations:
              summary: Clients of latchkey deadlock. Make them acquire their locks in one order.
      - {alertname: LatchkeyDeadlocks, eval_time: 30m, exp_alerts: []}

  # Only the prefix with the stuck lock alerts, and it does so throughout a change of the leader.
  - interval: 15s
    input_series:
      - {series: 'latchkey_lock_long_waits{job="latchkey", instance="a", prefix="billing/"}', values: 0x3 1x7 stale}
      - {series: 'latchkey_lock_long_waits{job="latchkey", instance="b", prefix="billing/"}', values: _x14 1x5 0x20}
      - {series: 'latchkey_lock_long_waits{job="latchkey", instance="a", prefix="orders/"}', values: 0x40}
      - {series: 'latchkey_lock_expiries_total{job="latchkey", instance="a", prefix="billing/"}', values: 0x40}
      - {series: 'latchkey_lock_expiries_total{job="latchkey", instance="a", prefix="orders/"}', values: 0+1x40}
    alert_rule_test:
      - {alertname: LatchkeyLongLockWait, eval_time: 30s, exp_alerts: []}
      - alertname: LatchkeyLongLockWait
        eval_time: 3m
        exp_alerts:
          - exp_labels: {job: latchkey, prefix: billing/, severity: warning}
            exp_annotations:
              summary: A lock under billing/ in latchkey has a long wait. Its holder may hang. Run latchkey check, which names both.
      - {alertname: LatchkeyLongLockWait, eval_time: 7m, exp_alerts: []}
      - alertname: LatchkeyLocksExpiring
        eval_time: 7m
        exp_alerts:
          - exp_labels: {job: latchkey, prefix: orders/, severity: warning}
            exp_annotations:
              summary: Held locks under orders/ expire in latchkey. Clients crash or pause, or their TTLs are too short. Run latchkey locks expired.

  # The placement driver has time to replace a dead node's replicas.
  - interval: 1m
    input_series:
      - {series: 'latchkey_placement_under_replicated_shards{job="latchkey", instance="a"}', values: 2x20}
    alert_rule_test:
      - {alertname: LatchkeyShardsUnderReplicated, eval_time: 10m, exp_alerts: []}
      - alertname: LatchkeyShardsUnderReplicated
        eval_time: 20m
        exp_alerts:
          - exp_labels: {job: latchkey, severity: warning}
            exp_annotations:
              summary: Shards of latchkey lack replicas. See latchkey placement status.

  # Shard 2 changes its leader, and shard 3 loses its quorum.
  - interval: 1m
    input_series:
      - {series: 'latchkey_shard_is_leader{job="latchkey", instance="a", shard="2"}', values: 1 1 0 0 0 0}
      - {series: 'latchkey_shard_is_leader{job="latchkey", instance="b", shard="2"}', values: 0 0 1 1 1 1}
      - {series: 'latchkey_shard_is_leader{job="latchkey", instance="a", shard="3"}', values: 1 1 0 0 0 0}
      - {series: 'latchkey_shard_is_leader{job="latchkey", instance="b", shard="3"}', values: 0 0 0 0 0 0}
    alert_rule_test:
      - {alertname: LatchkeyShardWithoutLeader, eval_time: 2m, exp_alerts: []}
      - alertname: LatchkeyShardWithoutLeader
        eval_time: 4m
        exp_alerts:
          - exp_labels: {job: latchkey, shard: "3", severity: critical}
            exp_annotations:
              summary: Shard 3 of latchkey has no leader. See latchkey placement status.

  - interval: 1m
    input_series:
      - {series: 'latchkey_peer_detours{job="latchkey", instance="a"}', values: 1x10 0x5}
    alert_rule_test:
      - {alertname: LatchkeyPeerLinkDown, eval_time: 4m, exp_alerts: []}
      - alertname: LatchkeyPeerLinkDown
        eval_time: 6m
        exp_alerts:
          - exp_labels: {job: latchkey, instance: a, severity: warning}
            exp_annotations:
              summary: a reaches a peer only through other members. Its log names the peer. Repair the link before you restart the relaying members.
      - {alertname: LatchkeyPeerLinkDown, eval_time: 12m, exp_alerts: []}

  - interval: 1m
    input_series:
      - {series: 'latchkey_peer_connect_failing{job="latchkey", instance="a", To="b2"}', values: 1x10 0x5}
    alert_rule_test:
      - {alertname: LatchkeyPeerConnectFailing, eval_time: 4m, exp_alerts: []}
      - alertname: LatchkeyPeerConnectFailing
        eval_time: 6m
        exp_alerts:
          - exp_labels: {job: latchkey, instance: a, To: b2, severity: warning}
            exp_annotations:
              summary: a cannot open new connections to member b2. Check DNS and peer certificates before any restart.
      - {alertname: LatchkeyPeerConnectFailing, eval_time: 12m, exp_alerts: []}

  # The peer certificate of a has 14 days left after 10 minutes, and is renewed after 40. Node b has no TLS.
  - interval: 1m
    input_series:
      - {series: 'latchkey_certificate_expiry_timestamp_seconds{job="latchkey", instance="a", certificate="peer"}', values: 1210200x40 31536000x10}
      - {series: 'latchkey_certificate_expiry_timestamp_seconds{job="latchkey", instance="a", certificate="client"}', values: 31536000x50}
      - {series: 'latchkey_certificate_expiry_timestamp_seconds{job="latchkey", instance="b", certificate="peer"}', values: '+Inf+0x50'}
    alert_rule_test:
      - {alertname: LatchkeyCertificateExpiring, eval_time: 20m, exp_alerts: []}
      - alertname: LatchkeyCertificateExpiring
        eval_time: 30m
        exp_alerts:
          - exp_labels: {job: latchkey, instance: a, certificate: peer, severity: warning}
            exp_annotations:
              summary: The peer certificate of a, its chain or a trusted CA expires within 14 days or has expired. Replace it.
      - {alertname: LatchkeyCertificateExpiring, eval_time: 45m, exp_alerts: []}

  - interval: 1m
    input_series:
      - {series: 'latchkey_disk_snapshot_needed_bytes{job="latchkey", instance="a"}', values: 209715200x10 0x5}
    alert_rule_test:
      - {alertname: LatchkeySnapshotDoesNotFit, eval_time: 4m, exp_alerts: []}
      - alertname: LatchkeySnapshotDoesNotFit
        eval_time: 6m
        exp_alerts:
          - exp_labels: {job: latchkey, instance: a, severity: warning}
            exp_annotations:
              summary: a cannot catch up until 200MiB of its disk are free. Free that space before you stop another node.
      - {alertname: LatchkeySnapshotDoesNotFit, eval_time: 12m, exp_alerts: []}

  # Node a's backups fail for 50 minutes, and b never leads. The cluster latchkey-new has no backup at all.
  - interval: 1m
    input_series:
      - {series: 'latchkey_backup_age_seconds{job="latchkey", instance="a"}', values: 0+60x50 0+60x9}
      - {series: 'latchkey_backup_age_seconds{job="latchkey", instance="b"}', values: Inf+0x60}
      - {series: 'latchkey_backup_interval_seconds{job="latchkey", instance="a"}', values: 600x60}
      - {series: 'latchkey_backup_failures_total{job="latchkey", instance="a"}', values: 0x10 1+1x40}
      - {series: 'latchkey_backup_age_seconds{job="latchkey-new", instance="c"}', values: Inf+0x20}
      - {series: 'latchkey_backup_interval_seconds{job="latchkey-new", instance="c"}', values: 600x20}
    alert_rule_test:
      - alertname: LatchkeyBackupOverdue
        eval_time: 18m
        exp_alerts:
          - exp_labels: {job: latchkey-new, severity: critical}
            exp_annotations:
              summary: latchkey-new has no verified backup from the last two intervals. The leader's log has the cause.
      - alertname: LatchkeyBackupOverdue
        eval_time: 40m
        exp_alerts:
          - exp_labels: {job: latchkey, severity: critical}
            exp_annotations:
              summary: latchkey has no verified backup from the last two intervals. The leader's log has the cause.
      - {alertname: LatchkeyBackupOverdue, eval_time: 55m, exp_alerts: []}
      - {alertname: LatchkeyBackupFailing, eval_time: 11m, exp_alerts: []}
      - alertname: LatchkeyBackupFailing
        eval_time: 20m
        exp_alerts:
          - exp_labels: {job: latchkey, severity: warning}
            exp_annotations:
              summary: latchkey repeatedly failed to take or prune backups. The leader's log has the cause.

  # Node a is overloaded for 15 minutes. Node b has a single burst.
  - interval: 30s
    input_series:
      - {series: 'latchkey_budget_refusals_total{job="latchkey", instance="a", budget="calls"}', values: 0+5x30 150x10}
      - {series: 'latchkey_budget_refusals_total{job="latchkey", instance="b", budget="calls"}', values: 0x2 9000x38}
      - {series: 'latchkey_budget_waiting{job="latchkey", instance="a", budget="calls"}', values: 8x10 0 8x18 0x10}
      - {series: 'latchkey_budget_waiting{job="latchkey", instance="b", budget="calls"}', values: 0 9000 0x38}
    alert_rule_test:
      - {alertname: LatchkeyBudgetRefusing, eval_time: 4m, exp_alerts: []}
      - alertname: LatchkeyBudgetRefusing
        eval_time: 7m
        exp_alerts:
          - exp_labels: {job: latchkey, instance: a, budget: calls, severity: warning}
            exp_annotations:
              summary: The calls budget of a keeps refusing clients. The node's console names the heaviest.
      - {alertname: LatchkeyBudgetRefusing, eval_time: 19m, exp_alerts: []}
      - {alertname: LatchkeyBudgetQueueing, eval_time: 9m, exp_alerts: []}
      - alertname: LatchkeyBudgetQueueing
        eval_time: 12m
        exp_alerts:
          - exp_labels: {job: latchkey, instance: a, budget: calls, severity: warning}
            exp_annotations:
              summary: Clients keep waiting for the calls budget of a. The node's console names the heaviest.
      - {alertname: LatchkeyBudgetQueueing, eval_time: 19m, exp_alerts: []}

  # One of two clusters vanishes from service discovery.
  - interval: 1m
    input_series:
      - {series: 'up{job="latchkey", instance="a"}', values: 1x4 stale}
      - {series: 'up{job="latchkey-2", instance="b"}', values: 1x60}
    alert_rule_test:
      - {alertname: LatchkeyNoTargets, eval_time: 6m, exp_alerts: []}
      - alertname: LatchkeyNoTargets
        eval_time: 1h
        exp_alerts:
          - exp_labels: {job: latchkey, severity: critical}
            exp_annotations:
              summary: Service discovery finds no node of latchkey. If you have retired the cluster, silence this alert for a day.

  # No cluster was ever discovered.
  - interval: 1m
    input_series:
      - {series: 'up{job="other", instance="a"}', values: 1x5}
    alert_rule_test:
      - alertname: LatchkeyNoTargets
        eval_time: 5m
        exp_alerts:
          - exp_labels: {severity: critical}
            exp_annotations:
              summary: Service discovery finds no node of any Latchkey job. If you have retired the cluster, silence this alert for a day.

  # A node waits, for changing reasons. Later the rest of its cluster is lost.
  - interval: 1m
    input_series:
      - {series: 'latchkey_waiting{job="latchkey", instance="a", reason="join"}', values: 1x2 0x20}
      - {series: 'latchkey_waiting{job="latchkey", instance="a", reason="backups"}', values: 0x2 1x20}
      - {series: 'latchkey_waiting{job="latchkey", instance="b", reason="join"}', values: 0x9 stale}
      - {series: 'etcd_server_has_leader{job="latchkey", instance="b"}', values: 1x9 stale}
    alert_rule_test:
      - {alertname: LatchkeyNodeWaiting, eval_time: 4m, exp_alerts: []}
      - alertname: LatchkeyNodeWaiting
        eval_time: 6m
        exp_alerts:
          - exp_labels: {job: latchkey, instance: a, severity: warning}
            exp_annotations:
              summary: a runs, but does not serve clients. Its log says what it waits for.
      - {alertname: LatchkeyClusterWaiting, eval_time: 9m, exp_alerts: []}
      - alertname: LatchkeyClusterWaiting
        eval_time: 12m
        exp_alerts:
          - exp_labels: {job: latchkey, severity: critical}
            exp_annotations:
              summary: latchkey has no leader, and nodes wait to start. They may have lost their data. See docs/operate/disasters.md.

  # All nodes export an alarm, which alerts once.
  - interval: 1m
    input_series:
      - {series: 'latchkey_alarm{job="latchkey", instance="a", type="NOSPACE"}', values: 1x5}
      - {series: 'latchkey_alarm{job="latchkey", instance="b", type="NOSPACE"}', values: 1x5}
      - {series: 'latchkey_alarm{job="latchkey", instance="a", type="CORRUPT"}', values: 0x5}
    alert_rule_test:
      - alertname: LatchkeyAlarm
        eval_time: 2m
        exp_alerts:
          - exp_labels: {job: latchkey, type: NOSPACE, severity: critical}
            exp_annotations:
              summary: latchkey has raised the NOSPACE alarm and grants no locks. Fix the cause, and then run etcdctl alarm disarm.

  # A restore alerts for a day, although a node has joined since.
  - interval: 1m
    input_series:
      - {series: 'latchkey_auto_restore_age_seconds{job="latchkey", instance="a"}', values: 86300+60x5}
      - {series: 'latchkey_auto_restore_age_seconds{job="latchkey", instance="b"}', values: '+Inf +Inf +Inf'}
    alert_rule_test:
      - alertname: LatchkeyAutoRestored
        eval_time: 1m
        exp_alerts:
          - exp_labels: {job: latchkey, severity: warning}
            exp_annotations:
              summary: latchkey has restored a backup in the last 24 hours, and lost all writes after that backup. Make sure that no node starts on its old volume.
      - {alertname: LatchkeyAutoRestored, eval_time: 2m, exp_alerts: []}

  # A wrong token lasts, and an outage of the destination passes.
  - interval: 1m
    input_series:
      - {series: 'latchkey_recovery_blocked{job="latchkey", instance="a", precondition="token"}', values: 1x20}
      - {series: 'latchkey_recovery_blocked{job="latchkey", instance="a", precondition="destination"}', values: 0x10 1x9 0}
    alert_rule_test:
      - alertname: LatchkeyRecoveryBlocked
        eval_time: 16m
        exp_alerts:
          - exp_labels: {job: latchkey, instance: a, precondition: token, severity: warning}
            exp_annotations:
              summary: a fails the token precondition of recovery. Run latchkey check.

  # A rolling restart turns backups on, but misses --auto-restore on one node.
  - interval: 1m
    input_series:
      - {series: 'latchkey_recovery_setting{job="latchkey", instance="a", setting="backups"}', values: 1x40}
      - {series: 'latchkey_recovery_setting{job="latchkey", instance="b", setting="backups"}', values: 0x10 1x30}
      - {series: 'latchkey_recovery_setting{job="latchkey", instance="a", setting="auto_restore"}', values: 1x40}
      - {series: 'latchkey_recovery_setting{job="latchkey", instance="b", setting="auto_restore"}', values: 0x40}
    alert_rule_test:
      - {alertname: LatchkeyRecoverySettingsDiffer, eval_time: 10m, exp_alerts: []}
      - alertname: LatchkeyRecoverySettingsDiffer
        eval_time: 31m
        exp_alerts:
          - exp_labels: {job: latchkey, setting: auto_restore, severity: warning}
            exp_annotations:
              summary: The nodes of latchkey differ in the recovery setting auto_restore. Run latchkey check.

  # The load rises. Node b has no quota.
  - interval: 1m
    input_series:
      - {series: 'latchkey_retention_projected_bytes{job="latchkey", instance="a"}', values: 90x2 900x5}
      - {series: 'latchkey_retention_projected_bytes{job="latchkey", instance="b"}', values: 90x2 900x5}
      - {series: 'etcd_server_quota_backend_bytes{job="latchkey", instance="a"}', values: 100x8}
      - {series: 'etcd_server_quota_backend_bytes{job="latchkey", instance="b"}', values: -1x8}
    alert_rule_test:
      - {alertname: LatchkeyRetentionExceedsQuota, eval_time: 2m, exp_alerts: []}
      - alertname: LatchkeyRetentionExceedsQuota
        eval_time: 4m
        exp_alerts:
          - exp_labels: {job: latchkey, instance: a, severity: warning}
            exp_annotations:
              summary: At the recent write rate, the retention of a fills its quota. Pass --compact-near-quota or shorten the retention.

  # One node detects a rollback, until the other cluster's backups are moved.
  - interval: 1m
    input_series:
      - {series: 'latchkey_rollback_detected{job="latchkey", instance="a"}', values: 1 1 0}
      - {series: 'latchkey_rollback_detected{job="latchkey", instance="b"}', values: 0 0 0}
    alert_rule_test:
      - alertname: LatchkeyRollbackDetected
        eval_time: 0m
        exp_alerts:
          - exp_labels: {job: latchkey, severity: critical}
            exp_annotations:
              summary: latchkey has returned to older data than its backups show. Decide which data to keep, then move the abandoned backups away. See docs/operate/disasters.md.
      - {alertname: LatchkeyRollbackDetected, eval_time: 2m, exp_alerts: []}

  - interval: 1m
    input_series:
      - {series: 'latchkey_disk_space_level{job="latchkey", instance="a"}', values: 1x5}
      - {series: 'latchkey_disk_space_level{job="latchkey", instance="b"}', values: 0x5}
    alert_rule_test:
      - alertname: LatchkeyDiskNearlyFull
        eval_time: 3m
        exp_alerts:
          - exp_labels: {job: latchkey, instance: a, severity: critical}
            exp_annotations:
              summary: a has a nearly full disk. Free or add space before you stop another node.

  - interval: 1m
    input_series:
      - {series: 'latchkey_shards_out_of_space{job="latchkey", instance="a"}', values: 1x5}
      - {series: 'latchkey_shards_out_of_space{job="latchkey", instance="b"}', values: 0x5}
    alert_rule_test:
      - alertname: LatchkeyOutOfSpace
        eval_time: 3m
        exp_alerts:
          - exp_labels: {job: latchkey, severity: critical}
            exp_annotations:
              summary: latchkey rejects puts and acquires, because too many disks are nearly full. Free or add space.

  - interval: 1m
    input_series:
      - {series: 'latchkey_peer_links_slow{job="latchkey", instance="a"}', values: 1x5}
      - {series: 'latchkey_peer_links_slow{job="latchkey", instance="b"}', values: 0x5}
    alert_rule_test:
      - alertname: LatchkeySlowLinks
        eval_time: 3m
        exp_alerts:
          - exp_labels: {job: latchkey, instance: a, severity: warning}
            exp_annotations:
              summary: a avoids leading, because its links are slow. Check its network.
