# Alert rules for Prometheus. They expect one scrape job for the servers of each cluster.
# A voter that is cut off from the others reports a critical cluster, so the rules about failures
# take the best report.
groups:
  - name: claudefs
    rules:
      - alert: ClaudeFSCritical
        expr: min by (job) (claudefs_cluster_health{state="critical"}) == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: Data is unreadable or writes are blocked.
          description: Run "cfs admin status" for the cause.
      - alert: ClaudeFSDegraded
        expr: max by (job) (claudefs_cluster_health{state="degraded"}) == 1
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: The cluster has been degraded for 15 minutes.
          description: Run "cfs admin status" for the cause.
      - alert: ClaudeFSHealthUnknown
        expr: group by (job) (claudefs_raft_is_leader) unless group by (job) (claudefs_cluster_health)
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: No scraped server reports the health.
          description: Make Prometheus scrape every voter, because only the leader reports it.
      - alert: ClaudeFSTargetDown
        expr: up == 0 and on (job, instance) max_over_time(claudefs_build_info[1d])
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: '{{ $labels.instance }} does not respond to scrapes.'
          description: Check that the process is running.
      - alert: ClaudeFSAllTargetsDown
        expr: max by (job) (up and on (job, instance) max_over_time(claudefs_raft_is_leader[1d])) == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: No server responds to scrapes.
          description: Check the servers and the network.
      - alert: ClaudeFSNodeDown
        expr: min by (job) (claudefs_cluster_nodes{state="down"}) > 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: 'Servers down: {{ $value }}.'
          description: Run "cfs admin nodes", and restart them.
      - alert: ClaudeFSDeviceDown
        expr: min by (job, state) (claudefs_cluster_devices{state=~"down|out"}) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: 'Devices {{ $labels.state }}: {{ $value }}.'
          description: Run "cfs admin devices", and replace or remove them.
      - alert: ClaudeFSDataUnreadable
        expr: min by (job) (claudefs_cluster_unreadable_bytes) > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: Some file data cannot be read.
          description: Bring the unavailable servers or devices back. Do not remove them.
      - alert: ClaudeFSRedundancyReduced
        expr: min by (job) (claudefs_cluster_degraded_bytes) > 0
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: Some file data has had reduced redundancy for an hour.
          description: Run "cfs admin status" to see whether a rebuild is running.
      - alert: ClaudeFSJobStalled
        expr: changes((max by (job, device, kind) (claudefs_cluster_job_done_bytes{state="running"}))[15m:1m]) == 0 and max by (job, device, kind) (claudefs_cluster_job_done_bytes{state="running"})
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: 'The {{ $labels.kind }} of device {{ $labels.device }} makes no progress.'
          description: Run "cfs admin status", and check for free space.
      - alert: ClaudeFSFillingUp
        expr: max by (job) (claudefs_cluster_used_bytes / (claudefs_cluster_capacity_bytes > 0)) >= 0.8
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: The cluster is 80% full.
          description: Add devices or delete data. A rebuild needs free space.
      - alert: ClaudeFSAlmostFull
        expr: max by (job) (claudefs_cluster_used_bytes / (claudefs_cluster_capacity_bytes > 0)) >= 0.95
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: The cluster is 95% full.
          description: Add devices or delete data before writes are blocked.
      - alert: ClaudeFSMetadataDiskFull
        expr: claudefs_raft_disk_full == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: 'The metadata disk of {{ $labels.instance }} is full.'
          description: Free space in the data directory. The replica is suspended until then.
      - alert: ClaudeFSByteQuotaNearlyUsed
        expr: max by (job, volume) (claudefs_volume_used_bytes / claudefs_volume_quota_bytes) >= 0.9
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: 'Volume {{ $labels.volume }} uses 90% of its byte quota.'
          description: Run "cfs admin volume list" for its path.
      - alert: ClaudeFSInodeQuotaNearlyUsed
        expr: max by (job, volume) (claudefs_volume_used_inodes / claudefs_volume_quota_inodes) >= 0.9
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: 'Volume {{ $labels.volume }} uses 90% of its inode quota.'
          description: Run "cfs admin volume list" for its path.
      - alert: ClaudeFSReplicationAlarm
        expr: max by (job) (claudefs_replication_alarm) == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: Replication needs an administrator.
          description: Run "cfs admin replication status".
      - alert: ClaudeFSReplicationLagging
        expr: max by (job, direction) (claudefs_replication_lag_seconds) > 300
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: 'The {{ $labels.direction }} replication is more than 5 minutes behind.'
          description: Run "cfs admin replication status".
      - alert: ClaudeFSReplicationDisconnected
        expr: max by (job) (claudefs_replication_state{state="disconnected"}) == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: The other site is not connected.
          description: Check the conduit and the other site.
      - alert: ClaudeFSBackupOld
        expr: min by (job) (claudefs_backup_age_seconds) > 2 * 86400
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: There is no metadata backup from the last two days.
          description: Run "cfs admin backup", or start a server with --backup-dir.
      - alert: ClaudeFSFileBackupOld
        expr: min by (job) (claudefs_file_backup_age_seconds) > 2 * 86400
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: There is no backup of file data from the last two days.
          description: Run "cfs backup create", and check claudefs-backup.timer.
      - alert: ClaudeFSFileBackupFailed
        expr: max by (job) (claudefs_file_backup_failed_directories) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: The last backup of file data failed.
          description: Run "cfs admin status" for the directory and the cause.
      - alert: ClaudeFSFileBackupSkippedFiles
        expr: max by (job) (claudefs_file_backup_skipped_files) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: The last backup of file data left out files.
          description: Run "cfs admin status" for their names.
      - alert: ClaudeFSCertificateExpiring
        expr: claudefs_certificate_expiry_timestamp_seconds - time() < 14 * 86400
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: 'The certificate of {{ $labels.instance }} expires within 14 days.'
          description: Automatic renewal is failing. See the log of that process.
      - alert: ClaudeFSDeviceCriticalWarning
        expr: claudefs_store_device_health_critical != 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: 'NVMe device {{ $labels.device }} reports a critical warning.'
          description: Replace it with "cfs admin device replace".
      - alert: ClaudeFSJournalConsumerLost
        expr: max by (job, consumer) (claudefs_raft_journal_consumer_lost) == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: 'Journal consumer {{ $labels.consumer }} has lost changes.'
          description: Restart its program, or remove it with "cfs admin journal remove".
      - alert: ClaudeFSIndexStale
        expr: claudefs_mgmt_index_lag_seconds > 300 or claudefs_mgmt_index_failing == 1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: 'The index of {{ $labels.instance }} is not being updated.'
          description: See the log of "cfs mgmt".
