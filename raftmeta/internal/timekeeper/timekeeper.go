// Package timekeeper keeps the state's time in step with the cluster's.
//
// The state's time is that of its last command. An idle leader advances it, so that only a real
// outage looks like one. An administrator sets it back after all clocks were ahead.
package timekeeper

import (
	"context"
	"fmt"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/clustertime"
	"github.com/claudefs/claudefs/internal/units"
	"github.com/claudefs/claudefs/internal/use"
	"github.com/claudefs/claudefs/raftmeta/fsm"
	"github.com/claudefs/claudefs/raftmeta/internal/control"
)

// checkEvery is the interval of Task. It is long, so that a brief slip of an idle cluster's clocks
// rarely reaches the state.
const checkEvery = 10 * time.Minute

// Task returns the control loop's task that calls Advance.
func Task(log control.Log, now func() time.Time) control.Task {
	last := time.Now()
	return func(ctx context.Context) error {
		if time.Since(last) < checkEvery {
			return nil
		}
		err := Advance(ctx, log, now())
		if err == nil {
			last = time.Now()
		}
		return err
	}
}

// Advance commits an empty command if the state's time is use.MarkTimeEvery behind now.
func Advance(ctx context.Context, log control.Log, now time.Time) error {
	if log.Map().Level < cfs.LevelSafeguards {
		return nil
	}
	stateNS, err := control.Read(log, fsm.TimeNS)
	if err != nil || now.Sub(time.Unix(0, stateNS)) < use.MarkTimeEvery {
		return err
	}
	return control.Commit(ctx, log)
}

// Reset executes wire.VerbClockReset, and describes the result.
func Reset(ctx context.Context, log control.Log, clock *clustertime.Clock) (string, error) {
	const op = "clock reset"
	if err := log.Confirm(ctx, op); err != nil {
		return "", err
	}
	r := clock.Read()
	now := r.Time.UTC().Format(time.RFC3339)
	switch {
	case !r.Agreed:
		return "", cfs.Errorf("", cfs.Busy, "%v: correct the clocks first", r.Distrust())
	case !r.StateIsAhead():
		return "the state is not ahead of the cluster's time, " + now, nil
	}
	reset := cfs.Op{Kind: cfs.OpResetTime}
	if err := control.CheckLevel(&cfs.Command{Ops: []cfs.Op{reset}}, log.Map().Level); err != nil {
		return "", err
	}
	return fmt.Sprintf("set the state's time back by %v, to %s", units.FormatDuration(r.StateLead.Round(time.Second)), now), control.CommitAs(ctx, log, op, reset)
}
