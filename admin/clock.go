package admin

import (
	"context"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/clustertime"
	"github.com/claudefs/claudefs/internal/healthcheck"
	"github.com/claudefs/claudefs/wire"
	"github.com/claudefs/claudefs/wire/wirepb"
)

// TrustedTime returns the cluster's time, for a caller that deletes by age. The error is of kind
// cfs.Busy if that time is in doubt. With a leader of release 0.5.0, it returns the local time.
func (c *Client) TrustedTime(ctx context.Context) (time.Time, error) {
	s, err := c.conn().BriefState(ctx)
	switch {
	case err != nil:
		return time.Time{}, err
	case !s.FromLeader:
		return time.Time{}, cfs.Errorf("", cfs.Unavailable, "the cluster has no leader that could tell the time")
	case s.Reply.Time == nil:
		return time.Now(), nil
	}
	r := readingOf(s.Reply.Time)
	return r.Time, r.Distrust()
}

// ResetClock sets the state's time back to the voters' clocks, if it is ahead of them, and
// describes the result. The clocks must be right.
func (c *Client) ResetClock(ctx context.Context) (string, error) {
	m, err := c.conn().BriefMap(ctx)
	if err != nil {
		return "", err
	}
	if m.Level < cfs.LevelSafeguards { // An older leader could not explain this.
		return "", cfs.Errorf("", cfs.Unsupported, `a reset needs feature level %d, but the cluster is at level %d: `+
			`upgrade every server, then run "cfs admin upgrade finish"`, cfs.LevelSafeguards, m.Level)
	}
	return c.execute(ctx, wire.VerbClockReset, &wirepb.Admin{})
}

func readingOf(m *wirepb.ClusterTime) clustertime.Reading {
	return clustertime.Reading{Time: time.Unix(0, m.NowNs), Agreed: m.Agreed, StateLead: time.Duration(m.StateLeadNs)}
}

// checkTime warns while deletion by age is paused.
func (h *Health) checkTime(v *survey) {
	if v.Reply.GetTime() == nil {
		return
	}
	const consequence = "schedules, purges and backups delete nothing by age"
	switch r := readingOf(v.Reply.Time); {
	case !r.Agreed:
		h.report(healthcheck.ClocksDisagree, "%v, so %s", r.Distrust(), consequence)
	case r.StateIsAhead():
		h.report(healthcheck.StateAhead, "%v, which say %s, so %s", r.Distrust(), r.Time.UTC().Format(time.RFC3339), consequence)
	}
}
