package deploy

import (
	"context"
	"encoding/json"
	"log/slog"
	"os"

	"golang.org/x/sys/unix"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/deploy/internal/reconcile"
	"github.com/claudefs/claudefs/deploy/internal/topology"
)

// WatchOptions configures Watch.
type WatchOptions struct {
	// Command is as in UpOptions.
	Command string
	Log     *slog.Logger
	// Published, if not nil, is called about once a second, after the status has been written.
	Published func()
}

// Watch supervises the cluster until ctx ends. It must run on the orchestrator, where Up starts it.
func (c *Cluster) Watch(ctx context.Context, opts WatchOptions) error {
	const op = "start the supervisor"
	orchestrator := c.op.Topology.First(topology.Orchestrator).Name
	if name, err := os.Hostname(); err != nil || name != orchestrator {
		return cfs.Errorf(op, cfs.Invalid, `this is not the host %s; "cfs-dev up" starts the supervisor there`, orchestrator)
	}
	// Two supervisors would create each instance twice.
	dir, err := os.Open(topology.StateDir)
	if err != nil {
		return cfs.E(op, cfs.KindOf(err), err)
	}
	defer dir.Close()
	if err := unix.Flock(int(dir.Fd()), unix.LOCK_EX|unix.LOCK_NB); err != nil {
		return cfs.Errorf(op, cfs.Busy, "another one is running: lock %s: %w", topology.StateDir, err)
	}
	log := logFile(topology.SupervisorLog).tee(opts.Log)
	serviceLog := logFile(topology.WatchdogLog).tee(log)
	serviceLog.Info("watching the services")
	// The file can be followed before the first validation.
	if _, err := logFile(topology.ValidationLog).Write(nil); err != nil {
		log.Error("cannot write the log files", "err", err)
	}
	failing := false
	return reconcile.Watch(ctx, reconcile.Config{
		Provider: c.op.Provider, Topology: c.op.Topology, LedgerPath: reconcile.LedgerFile, Budget: DefaultBudget(),
		Command: opts.Command, Log: log, ServiceLog: serviceLog,
		Publish: func(status Status) {
			err := writeStatus(status)
			if err != nil && !failing {
				log.Error("cannot write the status", "err", err)
			}
			if failing = err != nil; opts.Published != nil {
				opts.Published()
			}
		},
	})
}

// writeStatus replaces the status file. It need not survive a crash.
func writeStatus(status Status) error {
	const temp = reconcile.StatusFile + ".new"
	data, err := json.Marshal(status)
	if err == nil {
		err = os.WriteFile(temp, data, 0o600)
	}
	if err == nil {
		return os.Rename(temp, reconcile.StatusFile)
	}
	// No status is better than a stale one.
	_ = os.Remove(reconcile.StatusFile)
	return err
}
