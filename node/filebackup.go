package node

import (
	"math"
	"time"

	"github.com/prometheus/client_golang/prometheus"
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
