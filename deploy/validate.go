package deploy

import (
	"context"
	"fmt"
	"io"
	"maps"
	"path/filepath"
	"slices"
	"strings"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/deploy/internal/aws"
	"github.com/claudefs/claudefs/deploy/internal/chaos"
	"github.com/claudefs/claudefs/deploy/internal/local"
	"github.com/claudefs/claudefs/deploy/internal/report"
	"github.com/claudefs/claudefs/deploy/internal/suite"
	"github.com/claudefs/claudefs/deploy/internal/topology"
	"github.com/claudefs/claudefs/internal/printable"
	"github.com/claudefs/claudefs/internal/version"
)

type (
	// TestOptions configures the suites.
	TestOptions = suite.Options
	// Report is the outcome of Test.
	Report = report.Report
)

// The files of a report, in ReportDir.
const (
	ReportHTML = report.HTMLFile
	ReportJSON = report.JSONFile
)

// Suites returns the names of the suites.
func Suites() []string { return suite.Names() }

// ReportDir returns the directory of the last report and its logs.
func (c *Cluster) ReportDir() string { return filepath.Join(c.cfg.Dir, "reports") }

// Test runs the named suites, or all if there are none, and writes the report. It returns an error
// if a suite failed, or if a named one did not run. The report is nil if none was attempted.
func (c *Cluster) Test(ctx context.Context, suites []string, opts TestOptions, progress io.Writer) (*Report, error) {
	if err := chaos.CheckOptions(opts); err != nil {
		return nil, cfs.E("", cfs.Usage, err)
	}
	orchestrator, err := c.op.Orchestrator(ctx)
	if err == nil {
		err = c.checkTopology(ctx)
	}
	if err != nil {
		return nil, err
	}
	cluster := report.Cluster{Name: c.cfg.Name, Provider: c.cfg.Provider, Version: version.String(), Topology: c.op.Topology}
	if spend, err := c.Cost(ctx); err == nil {
		cluster.Cost = &spend.Summary
	} else {
		c.op.Progress("the report will lack the cost: " + printable.Error(err))
	}
	var perDay float64
	if cluster.Cost != nil && len(cluster.Cost.Unpriced) == 0 {
		perDay = cluster.Cost.RatePerDay
	}
	if cluster.Limits, err = c.limits(ctx, perDay); err != nil {
		c.op.Progress("the report will lack the instances' limits: " + printable.Error(err))
	}
	cluster.FastPaths = c.observedPaths(ctx)
	log := &remoteLog{ctx: ctx, host: orchestrator, path: topology.ValidationLog, warn: c.op.Progress}
	if progress == nil {
		progress = io.Discard
	}
	rep, err := suite.Run(ctx, suite.Config{
		Cluster: cluster, Host: c.op.Host, Suites: suites, Options: opts, Chaos: chaos.Run, Dir: c.ReportDir(), Progress: io.MultiWriter(progress, log),
	})
	if rep != nil {
		for _, t := range rep.Targets {
			fmt.Fprintf(log, "%s (%s): %s, %s\n", t.Name, t.Goal, t.Value(), t.Verdict)
		}
	}
	log.finish("cfs-dev test", err)
	return rep, err
}

// helpers are the parts of this package that run as processes of their own.
var helpers = map[string]func(context.Context, []string) error{
	"dashboard": connectDashboard,
	"log":       appendLog,
	"local":     local.Helper,
	"aws":       aws.Helper,
	"chaos":     chaos.Helper,
	"suite":     suite.Helper,
}

// Helper implements "cfs-dev helper NAME ARG...", which this package runs on the hosts. The
// arguments are not a stable interface.
func Helper(ctx context.Context, args []string) error {
	if len(args) == 0 || helpers[args[0]] == nil {
		return cfs.Errorf("", cfs.Usage, "want one of %s", strings.Join(slices.Sorted(maps.Keys(helpers)), ", "))
	}
	return helpers[args[0]](ctx, args[1:])
}
