// Package mutes stores and reports the mutes of health checks.
//
// Each check has at most one row. An expired mute keeps its row, and is left out of the status.
package mutes

import (
	"context"
	"fmt"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/healthcheck"
	"github.com/claudefs/claudefs/raftmeta/fsm"
	"github.com/claudefs/claudefs/raftmeta/internal/control"
	"github.com/claudefs/claudefs/wire/wirepb"
)

// maxYears bounds the duration of a mute that expires, so that its end fits into Unix nanoseconds.
const maxYears = 10

// Set executes wire.VerbHealthMute, and describes the result.
func Set(ctx context.Context, log control.Log, now time.Time, req *wirepb.Admin) (string, error) {
	check, err := healthcheck.Parse(req.Text)
	switch {
	case err != nil:
		return "", err
	case check.Severity != healthcheck.Warning:
		return "", cfs.Errorf("", cfs.Invalid, "%s cannot be muted: it makes the cluster %s, and only warnings can be muted", check.Code, check.Severity)
	case !check.Mutable():
		return "", cfs.Errorf("", cfs.Invalid, `%s cannot be muted: "cfs admin health --all" shows which warnings can`, check.Code)
	case req.TtlMs > maxYears*365*24*uint64(time.Hour/time.Millisecond):
		return "", cfs.Errorf("", cfs.Invalid, "a mute must not exceed %d years: omit the duration for a permanent one", maxYears)
	case !cfs.ValidMuteNote(req.Note):
		return "", cfs.Errorf("", cfs.Invalid, "invalid note: want at most %d bytes of UTF-8", cfs.MaxMuteNote)
	}
	m, text := cfs.Mute{Code: req.Text, Note: req.Note}, req.Text+" is muted permanently"
	if req.TtlMs > 0 {
		until := now.Add(time.Duration(req.TtlMs) * time.Millisecond)
		m.UntilNS, text = until.UnixNano(), req.Text+" is muted until "+until.UTC().Format(time.RFC3339)
	}
	if m.Note != "" {
		text += fmt.Sprintf(" (%q)", m.Note)
	}
	return text, control.CommitAs(ctx, log, "mute", fsm.SetMuteOp(m))
}

// Remove executes wire.VerbHealthUnmute, and describes the result.
func Remove(ctx context.Context, log control.Log, req *wirepb.Admin) (string, error) {
	if _, err := healthcheck.Parse(req.Text); err != nil {
		return "", err
	}
	return req.Text + " is not muted any more", control.CommitAs(ctx, log, "unmute", cfs.Op{Kind: cfs.OpSetMute, Name: req.Text})
}

// AddStatus adds the mutes that have not expired to a status.
func AddStatus(r fsm.Reader, now time.Time, status *wirepb.StatusReply) error {
	all, err := fsm.ReadMutes(r)
	for _, m := range all {
		if m.UntilNS == 0 || m.UntilNS > now.UnixNano() {
			status.Mutes = append(status.Mutes, &wirepb.Mute{Code: m.Code, UntilNs: m.UntilNS, Note: m.Note})
		}
	}
	return err
}
