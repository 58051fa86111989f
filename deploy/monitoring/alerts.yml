# Alert rules for Prometheus. They expect one scrape job for the servers of each cluster.
# A voter that is cut off from the others reports a critical cluster, so the rules about failures
# take the best report. "cfs admin health mute" and "cfs admin node maintenance" suppress alerts
# through claudefs_cluster_check_silenced.
groups:
  - name: claudefs
    rules:
      # These remember what a target was for as long as it is down. A range alone would end its
      # alerts in the middle of an outage.
      - record: instance:claudefs_build_info:seen
        expr: >-
          group by (job, instance) (max_over_time(claudefs_build_info[1d]))
          or (last_over_time(instance:claudefs_build_info:seen[1d]) and on (job, instance) up == 0)
      - record: instance:claudefs_node_info:seen
        expr: >-
          group by (job, instance, node_id) (max_over_time(claudefs_node_info[1d]))
          or (last_over_time(instance:claudefs_node_info:seen[1d]) and on (job, instance) up == 0)
      - record: instance:claudefs_raft_is_leader:seen
        expr: >-
          group by (job, instance) (max_over_time(claudefs_raft_is_leader[1d]))
          or (last_over_time(instance:claudefs_raft_is_leader:seen[1d]) and on (job, instance) up == 0)
      - alert: ClaudeFSCritical
        expr: min by (job) (claudefs_cluster_health{state="critical"}) == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: Data is unreadable or writes are blocked.
          description: Run "cfs admin status" for the cause.
          runbook_url: https://github.com/claudefs/claudefs/blob/main/docs/reference/health.md#cluster-critical
      - alert: ClaudeFSDegraded
        expr: >-
          max by (job) (claudefs_cluster_health{state="degraded"}) == 1
          unless on (job) claudefs_cluster_check_silenced{code="cluster-degraded"} == 1
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: The cluster has been degraded for 15 minutes.
          description: Run "cfs admin status" for the cause.
          runbook_url: https://github.com/claudefs/claudefs/blob/main/docs/reference/health.md#cluster-degraded
      - alert: ClaudeFSHealthUnknown
        expr: group by (job) (claudefs_raft_is_leader) unless group by (job) (claudefs_cluster_health)
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: No scraped server reports the health.
          description: Make Prometheus scrape every voter, because only the leader reports it.
          runbook_url: https://github.com/claudefs/claudefs/blob/main/docs/reference/health.md#health-unknown
      - alert: ClaudeFSTargetDown
        expr: >-
          up == 0 and on (job, instance) instance:claudefs_build_info:seen
          unless on (job, instance) (instance:claudefs_node_info:seen and on (job, node_id) claudefs_cluster_node_maintenance)
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: '{{ $labels.instance }} does not respond to scrapes.'
          description: Check that the process is running.
          runbook_url: https://github.com/claudefs/claudefs/blob/main/docs/reference/health.md#target-down
      - alert: ClaudeFSAllTargetsDown
        expr: max by (job) (up and on (job, instance) instance:claudefs_raft_is_leader:seen) == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: No server responds to scrapes.
          description: Check the servers and the network.
          runbook_url: https://github.com/claudefs/claudefs/blob/main/docs/reference/health.md#cluster-unreachable
      - alert: ClaudeFSNodeDown
        expr: >-
          min by (job) (claudefs_cluster_nodes{state="down"}) > 0
          unless on (job) claudefs_cluster_check_silenced{code="node-down"} == 1
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: 'Servers down: {{ $value }}.'
          description: Run "cfs admin nodes", and restart them.
          runbook_url: https://github.com/claudefs/claudefs/blob/main/docs/reference/health.md#node-down
      - alert: ClaudeFSDeviceDown
        expr: >-
          min by (job, state) (claudefs_cluster_devices{state=~"down|out"}) > 0
          unless on (job, state) label_replace(claudefs_cluster_check_silenced{code="device-down"} == 1, "state", "down", "", "")
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: 'Devices {{ $labels.state }}: {{ $value }}.'
          description: Run "cfs admin devices", and replace or remove them.
          runbook_url: https://github.com/claudefs/claudefs/blob/main/docs/reference/health.md#device-down
      - alert: ClaudeFSDataUnreadable
        expr: min by (job) (claudefs_cluster_unreadable_bytes) > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: Some file data cannot be read.
          description: Bring the unavailable servers or devices back. Do not remove them.
          runbook_url: https://github.com/claudefs/claudefs/blob/main/docs/reference/health.md#data-unreadable
      - alert: ClaudeFSRedundancyReduced
        expr: >-
          min by (job) (claudefs_cluster_degraded_bytes) > 0
          unless on (job) claudefs_cluster_check_silenced{code="data-reduced"} == 1
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: Some file data has had reduced redundancy for an hour.
          description: Run "cfs admin status" to see whether a rebuild is running.
          runbook_url: https://github.com/claudefs/claudefs/blob/main/docs/reference/health.md#data-reduced
      - alert: ClaudeFSJobStalled
        expr: >-
          changes((max by (job, device, kind) (claudefs_cluster_job_done_bytes{state="running"}))[15m:1m]) == 0 and max by (job, device, kind) (claudefs_cluster_job_done_bytes{state="running"})
          unless on (job) claudefs_cluster_check_silenced{code="job-stalled"} == 1
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: 'The {{ $labels.kind }} of device {{ $labels.device }} makes no progress.'
          description: Run "cfs admin status", and check for free space.
          runbook_url: https://github.com/claudefs/claudefs/blob/main/docs/reference/health.md#job-stalled
      - alert: ClaudeFSFillingUp
        expr: >-
          max by (job) (claudefs_cluster_used_bytes / (claudefs_cluster_capacity_bytes > 0)) >= 0.8
          unless on (job) claudefs_cluster_check_silenced{code="cluster-filling"} == 1
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: The cluster is 80% full.
          description: Add devices or delete data. A rebuild needs free space.
          runbook_url: https://github.com/claudefs/claudefs/blob/main/docs/reference/health.md#cluster-filling
      - alert: ClaudeFSAlmostFull
        expr: max by (job) (claudefs_cluster_used_bytes / (claudefs_cluster_capacity_bytes > 0)) >= 0.95
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: The cluster is 95% full.
          description: Add devices or delete data before writes are blocked.
          runbook_url: https://github.com/claudefs/claudefs/blob/main/docs/reference/health.md#cluster-full
      - alert: ClaudeFSMetadataDiskFull
        expr: claudefs_raft_disk_full == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: 'The metadata disk of {{ $labels.instance }} is full.'
          description: Free space in the data directory. The replica is suspended until then.
          runbook_url: https://github.com/claudefs/claudefs/blob/main/docs/reference/health.md#metadata-disk-full
      - alert: ClaudeFSByteQuotaNearlyUsed
        expr: >-
          max by (job, volume) (claudefs_volume_used_bytes / claudefs_volume_quota_bytes) >= 0.9
          unless on (job) claudefs_cluster_check_silenced{code="quota-near"} == 1
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: 'Volume {{ $labels.volume }} uses 90% of its byte quota.'
          description: Run "cfs admin volume list" for its path.
          runbook_url: https://github.com/claudefs/claudefs/blob/main/docs/reference/health.md#quota-near
      - alert: ClaudeFSInodeQuotaNearlyUsed
        expr: >-
          max by (job, volume) (claudefs_volume_used_inodes / claudefs_volume_quota_inodes) >= 0.9
          unless on (job) claudefs_cluster_check_silenced{code="quota-near"} == 1
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: 'Volume {{ $labels.volume }} uses 90% of its inode quota.'
          description: Run "cfs admin volume list" for its path.
          runbook_url: https://github.com/claudefs/claudefs/blob/main/docs/reference/health.md#quota-near
      - alert: ClaudeFSReplicationAlarm
        expr: max by (job) (claudefs_replication_alarm) == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: Replication needs an administrator.
          description: Run "cfs admin replication status".
          runbook_url: https://github.com/claudefs/claudefs/blob/main/docs/reference/health.md#replication-alarm
      - alert: ClaudeFSReplicationLagging
        expr: >-
          max by (job, direction) (claudefs_replication_lag_seconds) > 300
          unless on (job) claudefs_cluster_check_silenced{code="replication-lagging"} == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: 'The {{ $labels.direction }} replication is more than 5 minutes behind.'
          description: Run "cfs admin replication status".
          runbook_url: https://github.com/claudefs/claudefs/blob/main/docs/reference/health.md#replication-lagging
      - alert: ClaudeFSReplicationDisconnected
        expr: >-
          max by (job) (claudefs_replication_state{state="disconnected"}) == 1
          unless on (job) claudefs_cluster_check_silenced{code="replication-disconnected"} == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: The other site is not connected.
          description: Check the conduit and the other site.
          runbook_url: https://github.com/claudefs/claudefs/blob/main/docs/reference/health.md#replication-disconnected
      - alert: ClaudeFSBackupOld
        expr: >-
          min by (job) (claudefs_backup_age_seconds) > 2 * 86400
          unless on (job) claudefs_cluster_check_silenced{code="metadata-backup-old"} == 1
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: There is no metadata backup from the last two days.
          description: Run "cfs admin backup", or start a server with --backup-dir.
          runbook_url: https://github.com/claudefs/claudefs/blob/main/docs/reference/health.md#metadata-backup-old
      - alert: ClaudeFSFileBackupOld
        expr: >-
          min by (job) (claudefs_file_backup_age_seconds) > 2 * 86400
          unless on (job) claudefs_cluster_check_silenced{code="file-backup-old"} == 1
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: There is no backup of file data from the last two days.
          description: Run "cfs backup create", and check claudefs-backup.timer.
          runbook_url: https://github.com/claudefs/claudefs/blob/main/docs/reference/health.md#file-backup-old
      - alert: ClaudeFSFileBackupFailed
        expr: >-
          max by (job) (claudefs_file_backup_failed_directories) > 0
          unless on (job) claudefs_cluster_check_silenced{code="file-backup-failed"} == 1
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: The last backup of file data failed.
          description: Run "cfs admin status" for the directory and the cause.
          runbook_url: https://github.com/claudefs/claudefs/blob/main/docs/reference/health.md#file-backup-failed
      - alert: ClaudeFSFileBackupSkippedFiles
        expr: >-
          max by (job) (claudefs_file_backup_skipped_files) > 0
          unless on (job) claudefs_cluster_check_silenced{code="file-backup-skipped"} == 1
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: The last backup of file data left out files.
          description: Run "cfs admin status" for their names.
          runbook_url: https://github.com/claudefs/claudefs/blob/main/docs/reference/health.md#file-backup-skipped
      - alert: ClaudeFSCertificateExpiring
        expr: claudefs_certificate_expiry_timestamp_seconds - time() < 14 * 86400
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: 'The certificate of {{ $labels.instance }} expires within 14 days.'
          description: Automatic renewal is failing. See the log of that process.
          runbook_url: https://github.com/claudefs/claudefs/blob/main/docs/reference/health.md#certificate-expiring
      - alert: ClaudeFSDeviceCriticalWarning
        expr: >-
          claudefs_store_device_health_critical != 0
          unless on (job) claudefs_cluster_check_silenced{code="device-alarm"} == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: 'NVMe device {{ $labels.device }} reports a critical warning.'
          description: Replace it with "cfs admin device replace".
          runbook_url: https://github.com/claudefs/claudefs/blob/main/docs/reference/health.md#device-alarm
      - alert: ClaudeFSJournalConsumerLost
        expr: max by (job, consumer) (claudefs_raft_journal_consumer_lost) == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: 'Journal consumer {{ $labels.consumer }} has lost changes.'
          description: Restart its program, or remove it with "cfs admin journal remove".
          runbook_url: https://github.com/claudefs/claudefs/blob/main/docs/reference/health.md#journal-consumer-lost
      - alert: ClaudeFSIndexStale
        expr: claudefs_mgmt_index_lag_seconds > 300 or claudefs_mgmt_index_failing == 1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: 'The index of {{ $labels.instance }} is not being updated.'
          description: See the log of "cfs mgmt".
          runbook_url: https://github.com/claudefs/claudefs/blob/main/docs/reference/health.md#index-stale
      # These three cover the health checks that have no rule above.
      - alert: ClaudeFSCheckCritical
        expr: >-
          min by (job, code) (claudefs_cluster_check_failing{alert="ClaudeFSCheckCritical"}) == 1
          unless on (job, code) claudefs_cluster_check_silenced == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: 'The check {{ $labels.code }} fails.'
          description: Run "cfs admin status".
          runbook_url: 'https://github.com/claudefs/claudefs/blob/main/docs/reference/health.md#{{ $labels.code }}'
      - alert: ClaudeFSCheckWarning
        expr: >-
          min by (job, code) (claudefs_cluster_check_failing{alert="ClaudeFSCheckWarning"}) == 1
          unless on (job, code) claudefs_cluster_check_silenced == 1
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: 'The check {{ $labels.code }} has failed for 15 minutes.'
          description: Run "cfs admin status".
          runbook_url: 'https://github.com/claudefs/claudefs/blob/main/docs/reference/health.md#{{ $labels.code }}'
      - alert: ClaudeFSCheckLasting
        expr: >-
          min by (job, code) (claudefs_cluster_check_failing{alert="ClaudeFSCheckLasting"}) == 1
          unless on (job, code) claudefs_cluster_check_silenced == 1
        for: 1d
        labels: {severity: warning}
        annotations:
          summary: 'The check {{ $labels.code }} has failed for a day.'
          description: Run "cfs admin status".
          runbook_url: 'https://github.com/claudefs/claudefs/blob/main/docs/reference/health.md#{{ $labels.code }}'
