package report

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"time"

	"github.com/claudefs/claudefs/deploy/internal/cost"
	"github.com/claudefs/claudefs/deploy/internal/topology"
	"github.com/claudefs/claudefs/internal/report"
)

// The names of the files that Write creates.
const (
	JSONFile = "report.json"
	HTMLFile = "report.html"
)

// Cluster describes the cluster under test.
type Cluster struct {
	Name      string             `json:"name"`
	Provider  string             `json:"provider"`
	Version   string             `json:"version"`
	Topology  *topology.Topology `json:"topology"`
	Cost      *cost.Summary      `json:"cost,omitempty"`   // nil if unknown
	FastPaths []FastPath         `json:"fast_paths"`       // before the first suite
	Limits    []Limit            `json:"limits,omitempty"` // on AWS
}

// Report is the outcome of a validation run.
type Report struct {
	Cluster Cluster   `json:"cluster"`
	Started time.Time `json:"started"`
	Short   bool      `json:"short"`
	Seed    uint64    `json:"seed"`
	// Problems lists the reasons why the run failed.
	Problems []string `json:"problems,omitempty"`
	// Status and Targets are set by Write.
	Status  Status   `json:"status"`
	Targets []Target `json:"targets"`
	Suites  []Result `json:"suites"`
}

// Write sets Status and Targets, and writes JSONFile and HTMLFile into dir.
func (r *Report) Write(dir string) error {
	r.Status, r.Targets = Passed, r.targets()
	if len(r.Problems) > 0 {
		r.Status = Failed
	}
	var data bytes.Buffer
	err := report.WriteJSON(&data, r, "  ")
	if err == nil {
		err = os.WriteFile(filepath.Join(dir, JSONFile), data.Bytes(), 0o644)
	}
	if err == nil {
		err = os.WriteFile(filepath.Join(dir, HTMLFile), []byte(r.page()), 0o644)
	}
	if err != nil {
		return fmt.Errorf("write the report: %w", err)
	}
	return nil
}
