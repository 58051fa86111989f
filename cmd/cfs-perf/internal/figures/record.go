package figures

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"path/filepath"
	"runtime"
	"slices"
	"time"

	"github.com/klauspost/cpuid/v2"

	"github.com/claudefs/claudefs/internal/mountinfo"
	"github.com/claudefs/claudefs/internal/sysmem"
	"github.com/claudefs/claudefs/perf"
)

const (
	recordFormat = 1
	// maxRecordBytes leaves room for several hundred rounds on five file systems.
	maxRecordBytes = 32 << 20
	// maxSystems bounds the columns of a table.
	maxSystems = 32
)

// Record is a run with the facts that a reader needs to repeat it.
type Record struct {
	Format      int          `json:"format"`
	Label       string       `json:"label,omitempty"` // selects its regions in a page
	Started     time.Time    `json:"started"`
	Commit      string       `json:"commit"`
	CPU         string       `json:"cpu"`
	MemoryBytes int64        `json:"memory_bytes"`
	Settings    settings     `json:"settings"`
	Systems     []System     `json:"systems"` // in the order of the columns
	Report      *perf.Report `json:"report"`  // also has the kernel and the number of CPUs
}

// settings holds the flags that affect the results.
type settings struct {
	Rounds    int           `json:"rounds"`
	FileBytes int64         `json:"file_bytes"`
	Files     int           `json:"files"`
	Runtime   perf.Duration `json:"runtime"`
	JobScale  float64       `json:"job_scale"`
	Seed      uint64        `json:"seed"`
	Tree      string        `json:"tree,omitempty"`
	Quick     bool          `json:"quick,omitempty"`

	MinTime    perf.Duration `json:"min_time,omitempty"`
	Settle     perf.Duration `json:"settle,omitempty"`
	DropCaches bool          `json:"drop_caches,omitempty"`
}

// System is a measured file system.
type System struct {
	Name    string `json:"name"`            // the label "engine" of its rows in the report
	Title   string `json:"title"`           // the heading of its column
	Setup   string `json:"setup,omitempty"` // its version and configuration, as the user gave them
	Type    string `json:"type"`            // from the mount table
	Options string `json:"options"`         // from the mount table
	Mounts  int    `json:"mounts"`
}

// NewRecord describes a run that is about to start on this machine. The caller sets Report.
func NewRecord(cfg perf.PeersConfig, commit string) (*Record, error) {
	if len(cfg.Peers) > maxSystems {
		return nil, fmt.Errorf("a record holds at most %d file systems", maxSystems)
	}
	r := &Record{
		Format: recordFormat, Started: time.Now().UTC().Truncate(time.Second), Commit: commit,
		CPU: cmp.Or(cpuid.CPU.BrandName, runtime.GOARCH), MemoryBytes: sysmem.Total(),
		Settings: settings{
			Rounds: cfg.Rounds, FileBytes: int64(cfg.FileBytes), Files: cfg.Files, Runtime: cfg.Runtime,
			JobScale: cfg.JobScale, Seed: cfg.Seed, Tree: cfg.Tree, Quick: cfg.Quick,
			MinTime: cfg.MinTime, Settle: cfg.Settle, DropCaches: cfg.DropCaches,
		},
	}
	for _, p := range cfg.Peers {
		mount, err := mountOf(p.Dir)
		if err != nil {
			return nil, fmt.Errorf("find the mount of %s: %w", p.Name, err)
		}
		s := System{Name: p.Name, Title: p.Name, Type: mount.Type, Options: mount.SuperOptions, Mounts: 1}
		for _, other := range cfg.SecondMounts {
			if other.Name == p.Name {
				s.Mounts++
			}
		}
		r.Systems = append(r.Systems, s)
	}
	return r, nil
}

// mountOf returns the zero Mount if the mount table lacks dir, as it can in a chroot.
func mountOf(dir string) (mountinfo.Mount, error) {
	dir, err := filepath.Abs(dir)
	if err == nil {
		dir, err = filepath.EvalSymlinks(dir)
	}
	if err != nil {
		return mountinfo.Mount{}, err
	}
	mount, _, _, err := mountinfo.Containing(dir)
	return mount, err
}

// ReadRecord decodes and validates a record.
func ReadRecord(in io.Reader) (*Record, error) {
	data, err := io.ReadAll(io.LimitReader(in, maxRecordBytes+1))
	if err != nil {
		return nil, err
	}
	if len(data) > maxRecordBytes {
		return nil, fmt.Errorf("the record exceeds %d bytes", maxRecordBytes)
	}
	var r Record
	if err := json.Unmarshal(data, &r); err != nil {
		return nil, err
	}
	switch {
	case r.Format != recordFormat:
		return nil, fmt.Errorf(`unsupported format %d: want a file from "cfs-perf peers --record"`, r.Format)
	case len(r.Systems) == 0 || len(r.Systems) > maxSystems:
		return nil, fmt.Errorf("the record has %d file systems: want 1 to %d", len(r.Systems), maxSystems)
	case r.Report == nil || len(r.Report.Rows) == 0 || slices.Contains(r.Report.Rows, nil):
		return nil, errors.New("the record lacks results")
	}
	return &r, nil
}
