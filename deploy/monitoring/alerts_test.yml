# Tests for "promtool test rules". Each series is normal for an hour, and then faulty.
rule_files: [alerts.yml]
evaluation_interval: 1m
tests:
  - interval: 1m
    input_series:
      - {series: 'claudefs_cluster_health{job="cfs",state="critical"}', values: 0x59 1x90}
    alert_rule_test:
      - {alertname: ClaudeFSCritical, eval_time: 60m}
      - alertname: ClaudeFSCritical
        eval_time: 61m
        exp_alerts:
          - exp_labels: {job: cfs, severity: critical}
            exp_annotations:
              summary: Data is unreadable or writes are blocked.
              description: Run "cfs admin status" for the cause.
              runbook_url: https://github.com/claudefs/claudefs/blob/main/docs/reference/health.md#cluster-critical
  - interval: 1m
    input_series:
      - {series: 'claudefs_cluster_health{job="cfs",state="degraded"}', values: 0x59 1x90}
    alert_rule_test:
      - {alertname: ClaudeFSDegraded, eval_time: 74m}
      - alertname: ClaudeFSDegraded
        eval_time: 75m
        exp_alerts:
          - exp_labels: {job: cfs, severity: warning}
            exp_annotations:
              summary: The cluster has been degraded for 15 minutes.
              description: Run "cfs admin status" for the cause.
              runbook_url: https://github.com/claudefs/claudefs/blob/main/docs/reference/health.md#cluster-degraded
  - interval: 1m
    input_series:
      - {series: 'claudefs_raft_is_leader{job="cfs"}', values: 0x59 0x90}
      - {series: 'claudefs_cluster_health{job="cfs",state="healthy"}', values: 1x59 stale}
    alert_rule_test:
      - {alertname: ClaudeFSHealthUnknown, eval_time: 64m}
      - alertname: ClaudeFSHealthUnknown
        eval_time: 65m
        exp_alerts:
          - exp_labels: {job: cfs, severity: warning}
            exp_annotations:
              summary: No scraped server reports the health.
              description: Make Prometheus scrape every voter, because only the leader reports it.
              runbook_url: https://github.com/claudefs/claudefs/blob/main/docs/reference/health.md#health-unknown
  - interval: 1m
    input_series:
      - {series: 'up{job="cfs",instance="a"}', values: 1x59 0x90}
      - {series: 'claudefs_build_info{job="cfs",instance="a"}', values: 1x59 stale}
    alert_rule_test:
      - {alertname: ClaudeFSTargetDown, eval_time: 61m}
      - alertname: ClaudeFSTargetDown
        eval_time: 62m
        exp_alerts:
          - exp_labels: {job: cfs, severity: warning, instance: a}
            exp_annotations:
              summary: a does not respond to scrapes.
              description: Check that the process is running.
              runbook_url: https://github.com/claudefs/claudefs/blob/main/docs/reference/health.md#target-down
  - interval: 1m
    input_series:
      - {series: 'up{job="cfs",instance="a"}', values: 1x59 0x90}
      - {series: 'claudefs_raft_is_leader{job="cfs",instance="a"}', values: 1x59 stale}
    alert_rule_test:
      - {alertname: ClaudeFSAllTargetsDown, eval_time: 60m}
      - alertname: ClaudeFSAllTargetsDown
        eval_time: 61m
        exp_alerts:
          - exp_labels: {job: cfs, severity: critical}
            exp_annotations:
              summary: No server responds to scrapes.
              description: Check the servers and the network.
              runbook_url: https://github.com/claudefs/claudefs/blob/main/docs/reference/health.md#cluster-unreachable
  - interval: 1m
    input_series:
      - {series: 'claudefs_cluster_nodes{job="cfs",state="down"}', values: 0x59 2x90}
    alert_rule_test:
      - {alertname: ClaudeFSNodeDown, eval_time: 61m}
      - alertname: ClaudeFSNodeDown
        eval_time: 62m
        exp_alerts:
          - exp_labels: {job: cfs, severity: warning}
            exp_annotations:
              summary: 'Servers down: 2.'
              description: Run "cfs admin nodes", and restart them.
              runbook_url: https://github.com/claudefs/claudefs/blob/main/docs/reference/health.md#node-down
  - interval: 1m
    input_series:
      - {series: 'claudefs_cluster_devices{job="cfs",state="out"}', values: 0x59 2x90}
    alert_rule_test:
      - {alertname: ClaudeFSDeviceDown, eval_time: 64m}
      - alertname: ClaudeFSDeviceDown
        eval_time: 65m
        exp_alerts:
          - exp_labels: {job: cfs, severity: warning, state: out}
            exp_annotations:
              summary: 'Devices out: 2.'
              description: Run "cfs admin devices", and replace or remove them.
              runbook_url: https://github.com/claudefs/claudefs/blob/main/docs/reference/health.md#device-down
  - interval: 1m
    input_series:
      - {series: 'claudefs_cluster_unreadable_bytes{job="cfs"}', values: 0x59 2x90}
    alert_rule_test:
      - {alertname: ClaudeFSDataUnreadable, eval_time: 60m}
      - alertname: ClaudeFSDataUnreadable
        eval_time: 61m
        exp_alerts:
          - exp_labels: {job: cfs, severity: critical}
            exp_annotations:
              summary: Some file data cannot be read.
              description: Bring the unavailable servers or devices back. Do not remove them.
              runbook_url: https://github.com/claudefs/claudefs/blob/main/docs/reference/health.md#data-unreadable
  - interval: 1m
    input_series:
      - {series: 'claudefs_cluster_degraded_bytes{job="cfs"}', values: 0x59 2x90}
    alert_rule_test:
      - {alertname: ClaudeFSRedundancyReduced, eval_time: 119m}
      - alertname: ClaudeFSRedundancyReduced
        eval_time: 120m
        exp_alerts:
          - exp_labels: {job: cfs, severity: warning}
            exp_annotations:
              summary: Some file data has had reduced redundancy for an hour.
              description: Run "cfs admin status" to see whether a rebuild is running.
              runbook_url: https://github.com/claudefs/claudefs/blob/main/docs/reference/health.md#data-reduced
  - interval: 1m
    input_series:
      - {series: 'claudefs_cluster_job_done_bytes{job="cfs",device="1/0",kind="drain",state="running"}', values: 0+1x59 9999x90}
    alert_rule_test:
      - {alertname: ClaudeFSJobStalled, eval_time: 74m}
      - alertname: ClaudeFSJobStalled
        eval_time: 91m
        exp_alerts:
          - exp_labels: {job: cfs, severity: warning, device: 1/0, kind: drain}
            exp_annotations:
              summary: The drain of device 1/0 makes no progress.
              description: Run "cfs admin status", and check for free space.
              runbook_url: https://github.com/claudefs/claudefs/blob/main/docs/reference/health.md#job-stalled
  - interval: 1m
    input_series:
      - {series: 'claudefs_cluster_used_bytes{job="cfs"}', values: 79x59 80x90}
      - {series: 'claudefs_cluster_capacity_bytes{job="cfs"}', values: 100x59 100x90}
    alert_rule_test:
      - {alertname: ClaudeFSFillingUp, eval_time: 74m}
      - alertname: ClaudeFSFillingUp
        eval_time: 75m
        exp_alerts:
          - exp_labels: {job: cfs, severity: warning}
            exp_annotations:
              summary: The cluster is 80% full.
              description: Add devices or delete data. A rebuild needs free space.
              runbook_url: https://github.com/claudefs/claudefs/blob/main/docs/reference/health.md#cluster-filling
  - interval: 1m
    input_series:
      - {series: 'claudefs_cluster_used_bytes{job="cfs"}', values: 94x59 95x90}
      - {series: 'claudefs_cluster_capacity_bytes{job="cfs"}', values: 100x59 100x90}
    alert_rule_test:
      - {alertname: ClaudeFSAlmostFull, eval_time: 64m}
      - alertname: ClaudeFSAlmostFull
        eval_time: 65m
        exp_alerts:
          - exp_labels: {job: cfs, severity: critical}
            exp_annotations:
              summary: The cluster is 95% full.
              description: Add devices or delete data before writes are blocked.
              runbook_url: https://github.com/claudefs/claudefs/blob/main/docs/reference/health.md#cluster-full
  - interval: 1m
    input_series:
      - {series: 'claudefs_raft_disk_full{job="cfs",instance="a"}', values: 0x59 1x90}
    alert_rule_test:
      - {alertname: ClaudeFSMetadataDiskFull, eval_time: 60m}
      - alertname: ClaudeFSMetadataDiskFull
        eval_time: 61m
        exp_alerts:
          - exp_labels: {job: cfs, severity: critical, instance: a}
            exp_annotations:
              summary: The metadata disk of a is full.
              description: Free space in the data directory. The replica is suspended until then.
              runbook_url: https://github.com/claudefs/claudefs/blob/main/docs/reference/health.md#metadata-disk-full
  - interval: 1m
    input_series:
      - {series: 'claudefs_volume_used_bytes{job="cfs",volume="3"}', values: 89x59 90x90}
      - {series: 'claudefs_volume_quota_bytes{job="cfs",volume="3"}', values: 100x59 100x90}
    alert_rule_test:
      - {alertname: ClaudeFSByteQuotaNearlyUsed, eval_time: 74m}
      - alertname: ClaudeFSByteQuotaNearlyUsed
        eval_time: 75m
        exp_alerts:
          - exp_labels: {job: cfs, severity: warning, volume: '3'}
            exp_annotations:
              summary: Volume 3 uses 90% of its byte quota.
              description: Run "cfs admin volume list" for its path.
              runbook_url: https://github.com/claudefs/claudefs/blob/main/docs/reference/health.md#quota-near
  - interval: 1m
    input_series:
      - {series: 'claudefs_volume_used_inodes{job="cfs",volume="3"}', values: 89x59 90x90}
      - {series: 'claudefs_volume_quota_inodes{job="cfs",volume="3"}', values: 100x59 100x90}
    alert_rule_test:
      - {alertname: ClaudeFSInodeQuotaNearlyUsed, eval_time: 74m}
      - alertname: ClaudeFSInodeQuotaNearlyUsed
        eval_time: 75m
        exp_alerts:
          - exp_labels: {job: cfs, severity: warning, volume: '3'}
            exp_annotations:
              summary: Volume 3 uses 90% of its inode quota.
              description: Run "cfs admin volume list" for its path.
              runbook_url: https://github.com/claudefs/claudefs/blob/main/docs/reference/health.md#quota-near
  - interval: 1m
    input_series:
      - {series: 'claudefs_replication_alarm{job="cfs"}', values: 0x59 1x90}
    alert_rule_test:
      - {alertname: ClaudeFSReplicationAlarm, eval_time: 60m}
      - alertname: ClaudeFSReplicationAlarm
        eval_time: 61m
        exp_alerts:
          - exp_labels: {job: cfs, severity: critical}
            exp_annotations:
              summary: Replication needs an administrator.
              description: Run "cfs admin replication status".
              runbook_url: https://github.com/claudefs/claudefs/blob/main/docs/reference/health.md#replication-alarm
  - interval: 1m
    input_series:
      - {series: 'claudefs_replication_lag_seconds{job="cfs",direction="outgoing"}', values: 300x59 301x90}
    alert_rule_test:
      - {alertname: ClaudeFSReplicationLagging, eval_time: 64m}
      - alertname: ClaudeFSReplicationLagging
        eval_time: 65m
        exp_alerts:
          - exp_labels: {job: cfs, severity: warning, direction: outgoing}
            exp_annotations:
              summary: The outgoing replication is more than 5 minutes behind.
              description: Run "cfs admin replication status".
              runbook_url: https://github.com/claudefs/claudefs/blob/main/docs/reference/health.md#replication-lagging
  - interval: 1m
    input_series:
      - {series: 'claudefs_replication_state{job="cfs",state="disconnected"}', values: 0x59 1x90}
    alert_rule_test:
      - {alertname: ClaudeFSReplicationDisconnected, eval_time: 64m}
      - alertname: ClaudeFSReplicationDisconnected
        eval_time: 65m
        exp_alerts:
          - exp_labels: {job: cfs, severity: warning}
            exp_annotations:
              summary: The other site is not connected.
              description: Check the conduit and the other site.
              runbook_url: https://github.com/claudefs/claudefs/blob/main/docs/reference/health.md#replication-disconnected
  - interval: 1m
    input_series:
      - {series: 'claudefs_backup_age_seconds{job="cfs"}', values: 86400x59 172801x90}
    alert_rule_test:
      - {alertname: ClaudeFSBackupOld, eval_time: 119m}
      - alertname: ClaudeFSBackupOld
        eval_time: 120m
        exp_alerts:
          - exp_labels: {job: cfs, severity: warning}
            exp_annotations:
              summary: There is no metadata backup from the last two days.
              description: Run "cfs admin backup", or start a server with --backup-dir.
              runbook_url: https://github.com/claudefs/claudefs/blob/main/docs/reference/health.md#metadata-backup-old
  - interval: 1m
    input_series:
      - {series: 'claudefs_file_backup_age_seconds{job="cfs"}', values: 86400x59 172801x90}
    alert_rule_test:
      - {alertname: ClaudeFSFileBackupOld, eval_time: 119m}
      - alertname: ClaudeFSFileBackupOld
        eval_time: 120m
        exp_alerts:
          - exp_labels: {job: cfs, severity: warning}
            exp_annotations:
              summary: There is no backup of file data from the last two days.
              description: Run "cfs backup create", and check claudefs-backup.timer.
              runbook_url: https://github.com/claudefs/claudefs/blob/main/docs/reference/health.md#file-backup-old
  - interval: 1m
    input_series:
      - {series: 'claudefs_file_backup_failed_directories{job="cfs"}', values: 0x59 1x30}
      - {series: 'claudefs_file_backup_skipped_files{job="cfs"}', values: 0x59 2x30}
    alert_rule_test:
      - {alertname: ClaudeFSFileBackupFailed, eval_time: 74m}
      - {alertname: ClaudeFSFileBackupSkippedFiles, eval_time: 74m}
      - alertname: ClaudeFSFileBackupFailed
        eval_time: 75m
        exp_alerts:
          - exp_labels: {job: cfs, severity: warning}
            exp_annotations:
              summary: The last backup of file data failed.
              description: Run "cfs admin status" for the directory and the cause.
              runbook_url: https://github.com/claudefs/claudefs/blob/main/docs/reference/health.md#file-backup-failed
      - alertname: ClaudeFSFileBackupSkippedFiles
        eval_time: 75m
        exp_alerts:
          - exp_labels: {job: cfs, severity: warning}
            exp_annotations:
              summary: The last backup of file data left out files.
              description: Run "cfs admin status" for their names.
              runbook_url: https://github.com/claudefs/claudefs/blob/main/docs/reference/health.md#file-backup-skipped
  - interval: 1m
    input_series:
      - {series: 'claudefs_certificate_expiry_timestamp_seconds{job="cfs",instance="a"}', values: 9000000x59 1000000x90}
    alert_rule_test:
      - {alertname: ClaudeFSCertificateExpiring, eval_time: 74m}
      - alertname: ClaudeFSCertificateExpiring
        eval_time: 75m
        exp_alerts:
          - exp_labels: {job: cfs, severity: warning, instance: a}
            exp_annotations:
              summary: The certificate of a expires within 14 days.
              description: Automatic renewal is failing. See the log of that process.
              runbook_url: https://github.com/claudefs/claudefs/blob/main/docs/reference/health.md#certificate-expiring
  - interval: 1m
    input_series:
      - {series: 'claudefs_store_device_health_critical{job="cfs",device="1/0"}', values: 0x59 1x90}
    alert_rule_test:
      - {alertname: ClaudeFSDeviceCriticalWarning, eval_time: 64m}
      - alertname: ClaudeFSDeviceCriticalWarning
        eval_time: 65m
        exp_alerts:
          - exp_labels: {job: cfs, severity: warning, device: 1/0}
            exp_annotations:
              summary: NVMe device 1/0 reports a critical warning.
              description: Replace it with "cfs admin device replace".
              runbook_url: https://github.com/claudefs/claudefs/blob/main/docs/reference/health.md#device-alarm
  - interval: 1m
    input_series:
      - {series: 'claudefs_raft_journal_consumer_lost{job="cfs",consumer="b"}', values: 0x59 1x90}
    alert_rule_test:
      - {alertname: ClaudeFSJournalConsumerLost, eval_time: 64m}
      - alertname: ClaudeFSJournalConsumerLost
        eval_time: 65m
        exp_alerts:
          - exp_labels: {job: cfs, severity: warning, consumer: b}
            exp_annotations:
              summary: Journal consumer b has lost changes.
              description: Restart its program, or remove it with "cfs admin journal remove".
              runbook_url: https://github.com/claudefs/claudefs/blob/main/docs/reference/health.md#journal-consumer-lost
  - interval: 1m
    input_series:
      - {series: 'claudefs_mgmt_index_lag_seconds{job="cfs",instance="a"}', values: 2x59 301x90}
    alert_rule_test:
      - {alertname: ClaudeFSIndexStale, eval_time: 69m}
      - alertname: ClaudeFSIndexStale
        eval_time: 70m
        exp_alerts:
          - exp_labels: {job: cfs, severity: warning, instance: a}
            exp_annotations:
              summary: The index of a is not being updated.
              description: See the log of "cfs mgmt".
              runbook_url: https://github.com/claudefs/claudefs/blob/main/docs/reference/health.md#index-stale
  - name: a voter that is cut off does not overrule the leader
    interval: 1m
    input_series:
      - {series: 'claudefs_cluster_health{job="cfs",instance="leader",state="critical"}', values: 0x10}
      - {series: 'claudefs_cluster_health{job="cfs",instance="isolated",state="critical"}', values: 1x10}
      - {series: 'claudefs_cluster_nodes{job="cfs",instance="leader",state="down"}', values: 1x10}
      - {series: 'claudefs_cluster_nodes{job="cfs",instance="isolated",state="down"}', values: 2x10}
      - {series: 'claudefs_cluster_devices{job="cfs",instance="leader",state="down"}', values: 0x10}
      - {series: 'claudefs_cluster_devices{job="cfs",instance="isolated",state="down"}', values: 4x10}
      - {series: 'claudefs_cluster_unreadable_bytes{job="cfs",instance="leader"}', values: 0x10}
      - {series: 'claudefs_cluster_unreadable_bytes{job="cfs",instance="isolated"}', values: 9x10}
    alert_rule_test:
      - {alertname: ClaudeFSCritical, eval_time: 10m}
      - {alertname: ClaudeFSDataUnreadable, eval_time: 10m}
      - {alertname: ClaudeFSDeviceDown, eval_time: 10m}
      - alertname: ClaudeFSNodeDown
        eval_time: 10m
        exp_alerts:
          - exp_labels: {job: cfs, severity: warning}
            exp_annotations:
              summary: 'Servers down: 1.'
              description: Run "cfs admin nodes", and restart them.
              runbook_url: https://github.com/claudefs/claudefs/blob/main/docs/reference/health.md#node-down
  - name: the general rules, and a mute that expires after 30 minutes
    interval: 1m
    input_series:
      - {series: 'claudefs_cluster_check_failing{job="cfs",alert="ClaudeFSCheckCritical",code="data-lost"}', values: 1x100}
      - {series: 'claudefs_cluster_check_failing{job="cfs",alert="ClaudeFSCheckWarning",code="clock-skew"}', values: 1x100}
      - {series: 'claudefs_cluster_check_failing{job="cfs",alert="ClaudeFSCheckLasting",code="mixed-versions"}', values: 1x100}
      - {series: 'claudefs_cluster_check_silenced{job="cfs",code="clock-skew"}', values: 1x29 0x100}
      - {series: 'claudefs_cluster_check_silenced{job="cfs",code="data-lost"}', values: 0x100}
      - {series: 'claudefs_cluster_check_silenced{job="other",code="clock-skew"}', values: 1x100}
    alert_rule_test:
      - alertname: ClaudeFSCheckCritical
        eval_time: 1m
        exp_alerts:
          - exp_labels: {job: cfs, severity: critical, code: data-lost}
            exp_annotations:
              summary: The check data-lost fails.
              description: Run "cfs admin status".
              runbook_url: https://github.com/claudefs/claudefs/blob/main/docs/reference/health.md#data-lost
      - {alertname: ClaudeFSCheckWarning, eval_time: 44m}
      - alertname: ClaudeFSCheckWarning
        eval_time: 45m
        exp_alerts:
          - exp_labels: {job: cfs, severity: warning, code: clock-skew}
            exp_annotations:
              summary: The check clock-skew has failed for 15 minutes.
              description: Run "cfs admin status".
              runbook_url: https://github.com/claudefs/claudefs/blob/main/docs/reference/health.md#clock-skew
      # Evaluating a whole day takes too long, so this shows only that the alert is pending.
      - alertname: ClaudeFSCheckLasting
        eval_time: 45m
    promql_expr_test:
      - expr: count by (code) (ALERTS{alertname="ClaudeFSCheckLasting",alertstate="pending"})
        eval_time: 45m
        exp_samples: [{labels: '{code="mixed-versions"}', value: 1}]
  - name: mutes silence the rules that have their own expression
    interval: 1m
    input_series:
      - {series: 'claudefs_backup_age_seconds{job="cfs"}', values: 172801x90}
      - {series: 'claudefs_file_backup_age_seconds{job="cfs"}', values: 172801x90}
      - {series: 'claudefs_volume_used_bytes{job="cfs",volume="3"}', values: 95x90}
      - {series: 'claudefs_volume_quota_bytes{job="cfs",volume="3"}', values: 100x90}
      - {series: 'claudefs_cluster_job_done_bytes{job="cfs",device="1/0",kind="drain",state="running"}', values: 9x90}
      - {series: 'claudefs_cluster_check_silenced{job="cfs",code="metadata-backup-old"}', values: 1x90}
      - {series: 'claudefs_cluster_check_silenced{job="cfs",code="file-backup-old"}', values: 1x90}
      - {series: 'claudefs_cluster_check_silenced{job="cfs",code="quota-near"}', values: 1x90}
      - {series: 'claudefs_cluster_check_silenced{job="cfs",code="job-stalled"}', values: 1x90}
    alert_rule_test:
      - {alertname: ClaudeFSBackupOld, eval_time: 90m}
      - {alertname: ClaudeFSFileBackupOld, eval_time: 90m}
      - {alertname: ClaudeFSByteQuotaNearlyUsed, eval_time: 90m}
      - {alertname: ClaudeFSJobStalled, eval_time: 90m}
  - name: server a is stopped for maintenance, and server b fails after 90 minutes
    interval: 1m
    input_series:
      - {series: 'up{job="cfs",instance="a"}', values: 1x4 0x100}
      - {series: 'claudefs_build_info{job="cfs",instance="a"}', values: 1x4 stale}
      - {series: 'claudefs_node_info{job="cfs",instance="a",node_id="1"}', values: 1x4 stale}
      - {series: 'up{job="cfs",instance="b"}', values: 1x89 0x15}
      - {series: 'claudefs_build_info{job="cfs",instance="b"}', values: 1x89 stale}
      - {series: 'claudefs_node_info{job="cfs",instance="b",node_id="2"}', values: 1x89 stale}
      - {series: 'claudefs_cluster_node_maintenance{job="cfs",instance="c",node_id="1"}', values: _x5 1x100}
      - {series: 'claudefs_cluster_health{job="cfs",state="degraded"}', values: 0x4 1x100}
      - {series: 'claudefs_cluster_nodes{job="cfs",state="down"}', values: 0x4 1x84 2x15}
      - {series: 'claudefs_cluster_devices{job="cfs",state="down"}', values: 0x4 2x84 4x15}
      - {series: 'claudefs_cluster_degraded_bytes{job="cfs"}', values: 0x4 9x100}
      - {series: 'claudefs_cluster_check_silenced{job="cfs",code="cluster-degraded"}', values: 0x4 1x84 0x15}
      - {series: 'claudefs_cluster_check_silenced{job="cfs",code="node-down"}', values: 0x4 1x84 0x15}
      - {series: 'claudefs_cluster_check_silenced{job="cfs",code="device-down"}', values: 0x4 1x84 0x15}
      - {series: 'claudefs_cluster_check_silenced{job="cfs",code="data-reduced"}', values: 0x4 1x84 0x15}
    alert_rule_test:
      - {alertname: ClaudeFSDegraded, eval_time: 89m}
      - {alertname: ClaudeFSNodeDown, eval_time: 89m}
      - {alertname: ClaudeFSDeviceDown, eval_time: 89m}
      - {alertname: ClaudeFSRedundancyReduced, eval_time: 89m}
      - {alertname: ClaudeFSTargetDown, eval_time: 89m}
      - alertname: ClaudeFSTargetDown
        eval_time: 95m
        exp_alerts:
          - exp_labels: {job: cfs, severity: warning, instance: b}
            exp_annotations:
              summary: b does not respond to scrapes.
              description: Check that the process is running.
              runbook_url: https://github.com/claudefs/claudefs/blob/main/docs/reference/health.md#target-down
      - alertname: ClaudeFSNodeDown
        eval_time: 95m
        exp_alerts:
          - exp_labels: {job: cfs, severity: warning}
            exp_annotations:
              summary: 'Servers down: 2.'
              description: Run "cfs admin nodes", and restart them.
              runbook_url: https://github.com/claudefs/claudefs/blob/main/docs/reference/health.md#node-down
  - name: maintenance does not hide a device that is out
    interval: 1m
    input_series:
      - {series: 'claudefs_cluster_devices{job="cfs",state="out"}', values: 1x10}
      - {series: 'claudefs_cluster_check_silenced{job="cfs",code="device-down"}', values: 1x10}
    alert_rule_test:
      - alertname: ClaudeFSDeviceDown
        eval_time: 10m
        exp_alerts:
          - exp_labels: {job: cfs, severity: warning, state: out}
            exp_annotations:
              summary: 'Devices out: 1.'
              description: Run "cfs admin devices", and replace or remove them.
              runbook_url: https://github.com/claudefs/claudefs/blob/main/docs/reference/health.md#device-down
  - name: a cluster stays down for over two days, and a server of another stays in maintenance
    interval: 4m
    input_series:
      - {series: 'up{job="cfs",instance="a"}', values: 1x14 0x800}
      - {series: 'claudefs_build_info{job="cfs",instance="a"}', values: 1x14 stale}
      - {series: 'claudefs_raft_is_leader{job="cfs",instance="a"}', values: 1x14 stale}
      - {series: 'up{job="other",instance="b"}', values: 1x14 0x800}
      - {series: 'claudefs_build_info{job="other",instance="b"}', values: 1x14 stale}
      - {series: 'claudefs_node_info{job="other",instance="b",node_id="2"}', values: 1x14 stale}
      - {series: 'claudefs_cluster_node_maintenance{job="other",instance="c",node_id="2"}', values: 1x815}
      - {series: 'up{job="unrelated",instance="d"}', values: 0x815}
    promql_expr_test:
      - expr: group by (alertname, job) (ALERTS{alertstate="firing"})
        eval_time: 51h
        exp_samples:
          - {labels: '{alertname="ClaudeFSAllTargetsDown",job="cfs"}', value: 1}
          - {labels: '{alertname="ClaudeFSTargetDown",job="cfs"}', value: 1}
