package admin

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/healthcheck"
	"github.com/claudefs/claudefs/internal/printable"
	"github.com/claudefs/claudefs/internal/units"
	"github.com/claudefs/claudefs/internal/use"
	"github.com/claudefs/claudefs/wire"
	"github.com/claudefs/claudefs/wire/wirepb"
)

// report records a stage of a removing run as an event. It is also sent after ctx has ended, so
// that an interrupted run leaves its totals.
func (p *purger) report(ctx context.Context, stage wirepb.PurgeReport_Stage, text string) error {
	clip := func(s string) []byte { return []byte(s[:min(len(s), use.MaxReportBytes)]) }
	report := &wirepb.PurgeReport{Stage: stage, Path: clip(p.result.Path), Text: clip(text)}
	req := &wirepb.Use{Action: wirepb.Use_REPORT, Dir: uint64(p.top.Ino), Report: report}
	err := p.c.conn().CallLeader(context.WithoutCancel(ctx), wire.OpUse, req, &wirepb.UseReply{})
	if err == nil || errors.Is(err, cfs.Unsupported) { // An older leader keeps no record.
		return nil
	}
	return fmt.Errorf("the cluster's status will not show this purge: %w", err)
}

// reportOutcome records the end of a removing run. runErr is its error, or nil.
func (p *purger) reportOutcome(ctx context.Context, runErr error) error {
	var total PurgeTotal
	for _, u := range p.users {
		total.Files += u.Files
		total.Bytes += u.Bytes
	}
	text := fmt.Sprintf("removed %s (%s)", units.Count(total.Files, "file"), units.Format(total.Bytes))
	if stopped := p.result.StoppedTrees; len(stopped) > 0 {
		text += fmt.Sprintf(", and stopped within %s that came into use, such as %q", units.Count(len(stopped), "tree"), stopped[0])
	}
	switch {
	case runErr == nil:
		return p.report(ctx, wirepb.PurgeReport_FINISHED, text)
	case !errors.Is(runErr, cfs.Denied) && !errors.Is(runErr, cfs.Usage):
		return p.report(ctx, wirepb.PurgeReport_FAILED, text+": "+runErr.Error())
	case total.Files > 0:
		return p.report(ctx, wirepb.PurgeReport_REFUSED, text+": "+runErr.Error())
	}
	return p.report(ctx, wirepb.PurgeReport_REFUSED, runErr.Error())
}

// checkPurges warns of the directories whose last purge was refused.
func (h *Health) checkPurges(v *survey) {
	for _, refusal := range v.Reply.GetRefusedPurges() {
		at := time.Unix(0, refusal.TimeNs).UTC().Format(time.RFC3339)
		r := h.report(healthcheck.PurgeRefused, "the last purge of %q was refused at %s: %s", refusal.Path, at, printable.Escape(string(refusal.Reason)))
		r.Path = string(refusal.Path)
		r.Summary = fmt.Sprintf("the last purge of %q was refused", refusal.Path)
	}
}
