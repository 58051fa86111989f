package node

import (
	"context"
	"math"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/claudefs/claudefs/internal/backup"
	"github.com/claudefs/claudefs/internal/ctxtime"
	"github.com/claudefs/claudefs/node/internal/events"
)

// fileBackupAge exports the age of the last backup of file data.
type fileBackupAge struct {
	n    *Node
	desc *prometheus.Desc
}

func newFileBackupAge(n *Node) fileBackupAge {
	return fileBackupAge{n, prometheus.NewDesc("claudefs_file_backup_age_seconds",
		"Age of the last complete backup of file data, or +Inf if there is none. Only voters export it.", nil, nil)}
}

// Describe implements prometheus.Collector.
func (a fileBackupAge) Describe(out chan<- *prometheus.Desc) { out <- a.desc }

// Collect implements prometheus.Collector.
func (a fileBackupAge) Collect(out chan<- prometheus.Metric) {
	raft := a.n.raft.raft.Load()
	if raft == nil {
		return
	}
	last := raft.BriefStatus().FileBackup
	if last == nil {
		return
	}
	age := math.Inf(1)
	if last.CreatedNs != 0 {
		age = max(0, a.n.cfg.now().Sub(time.Unix(0, last.CreatedNs)).Seconds())
	}
	out <- prometheus.MustNewConstMetric(a.desc, prometheus.GaugeValue, age)
}

// fileBackupResults exports the results of the last backups of file data.
type fileBackupResults struct {
	n               *Node
	failed, skipped *prometheus.Desc
}

func newFileBackupResults(n *Node) fileBackupResults {
	return fileBackupResults{n,
		prometheus.NewDesc("claudefs_file_backup_failed_directories",
			"Directories whose last backup of file data failed. Only voters export it.", nil, nil),
		prometheus.NewDesc("claudefs_file_backup_skipped_files",
			"Files that the last complete backups left out without an exclusion. Only voters export it.", nil, nil),
	}
}

// Describe implements prometheus.Collector.
func (f fileBackupResults) Describe(out chan<- *prometheus.Desc) {
	out <- f.failed
	out <- f.skipped
}

// Collect implements prometheus.Collector.
func (f fileBackupResults) Collect(out chan<- prometheus.Metric) {
	runs, known := f.n.raft.fileBackupRuns()
	if !known {
		return
	}
	failed, skipped := runs.Totals()
	out <- prometheus.MustNewConstMetric(f.failed, prometheus.GaugeValue, float64(failed))
	out <- prometheus.MustNewConstMetric(f.skipped, prometheus.GaugeValue, float64(skipped))
}

// fileBackupRuns returns the results of the backups of file data, and reports whether they are
// known.
func (r *replica) fileBackupRuns() (backup.FileRuns, bool) {
	raft := r.raft.Load()
	if raft == nil {
		return nil, false
	}
	runs, err := raft.FileBackupRuns()
	return runs, err == nil
}

// watchFileBackups records the results of backups while this server leads, until ctx ends. It has
// its own goroutine because it reads the metadata, whose disk may stall.
func (o *observer) watchFileBackups(ctx context.Context, r *replica) {
	var seen events.FileBackups
	for ctxtime.Sleep(ctx, observeInterval) == nil {
		runs, known := r.fileBackupRuns()
		if !known {
			continue
		}
		for _, e := range seen.Update(runs) {
			if r.Leads() {
				o.history.Record(e)
			}
		}
	}
}
