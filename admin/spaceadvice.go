package admin

import (
	"context"
	"fmt"
	"slices"

	"github.com/claudefs/claudefs/internal/healthcheck"
	"github.com/claudefs/claudefs/internal/units"
	"github.com/claudefs/claudefs/wire/wirepb"
)

// An action is worth advising if it covers 1/leastOfTotal of the capacity, and 1/leastOfLargest of
// the largest action.
const (
	leastOfTotal   = 200
	leastOfLargest = 4
)

// needsSpace reports whether freeing space is the remedy for a reason.
func (h *Health) needsSpace(r Reason) bool {
	switch healthcheck.Code(r.Code) {
	case healthcheck.ClusterFull, healthcheck.ClusterFilling, healthcheck.DeviceFull, healthcheck.JobNeedsSpace, healthcheck.RewriteWaiting:
	case healthcheck.DataMoving: // A problem hides the steps of warnings.
		if !h.fails(healthcheck.RewriteWaiting) || r.NextStep != action(healthcheck.DataMoving) {
			return false
		}
	default:
		return false
	}
	return !r.Consequence && !r.Muted
}

// adviseOnSpace replaces the general next steps for a lack of space with those of the account. It
// keeps them if the account is unavailable, as it is to a monitor's certificate.
func (c *Client) adviseOnSpace(ctx context.Context, v *survey, h *Health) {
	if !v.FromLeader || !slices.ContainsFunc(h.Reasons, h.needsSpace) {
		return
	}
	reply, err := c.census(ctx, &wirepb.Space{})
	if err != nil { // The advice about backups needs no census.
		reply = &wirepb.SpaceReply{}
	}
	a, err := c.account(ctx, v, h, reply)
	if err != nil {
		return
	}
	for i := range h.Reasons {
		switch r := &h.Reasons[i]; {
		case !h.needsSpace(*r):
		case r.NextStep == stepOldBackups, r.Code == string(healthcheck.DataMoving) && !lacksSpareSpace(v.State):
			a.adviseOnBackups(r)
		default:
			a.advise(r, v.Map.Settings.ReadOnly)
		}
	}
}

// adviseOnBackups sets the step of a drain that ends only when backups release the old stripes.
func (a *SpaceAccount) adviseOnBackups(r *Reason) {
	if x := a.first(func(x SpaceAction) bool { return x.Kind == spaceBackups }); x != nil {
		r.NextStep = `Wait until "cfs admin job list" shows no more progress. ` + x.advice()
	}
}

// advise sets the step of a reason that any free space remedies.
func (a *SpaceAccount) advise(r *Reason, readOnly bool) {
	files := "files"
	if readOnly {
		files = "files at the other site"
	}
	rest := files + `, or add a device with "cfs admin device add PATH --node NODE". "cfs admin space" shows what holds the space.`
	if code := healthcheck.Code(r.Code); code == healthcheck.RewriteWaiting || code == healthcheck.DataMoving {
		rest += " Rewriting resumes when an eighth of the capacity is free."
	}
	wait := ""
	if a.Deleting {
		wait = "Earlier deletions are still freeing space, so check the status again first. "
	}
	switch best := a.best(); {
	case best != nil:
		rest = " Otherwise delete " + rest
		r.NextStep, r.AnonymousStep = wait+best.advice()+rest, wait+best.Anonymous().advice()+rest
	case a.CountedNS != 0:
		r.NextStep = wait + "Delete " + rest
	}
}

// best returns the action that gives up least among those that are worth advising, or nil.
func (a *SpaceAccount) best() *SpaceAction {
	least := a.TotalBytes / leastOfTotal
	for _, x := range a.Actions {
		if x.advisable {
			least = max(least, x.HeldBytes/leastOfLargest)
		}
	}
	return a.first(func(x SpaceAction) bool { return x.HeldBytes >= least })
}

// first returns the first advisable action that matches, or nil.
func (a *SpaceAccount) first(matches func(SpaceAction) bool) *SpaceAction {
	if i := slices.IndexFunc(a.Actions, func(x SpaceAction) bool { return x.advisable && matches(x) }); i >= 0 {
		return &a.Actions[i]
	}
	return nil
}

// advice returns the action as the start of a next step.
func (a SpaceAction) advice() string {
	text := fmt.Sprintf("%s is held by %s. %s", units.Format(a.HeldBytes), a.Holder, a.Step)
	if a.FreesBytes < a.HeldBytes/2 {
		text += " Other snapshots, backups or packs keep most of it, so check the status again afterwards."
	}
	return text
}
