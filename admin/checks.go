package admin

import (
	"context"
	"slices"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/healthcheck"
	"github.com/claudefs/claudefs/internal/units"
	"github.com/claudefs/claudefs/wire"
	"github.com/claudefs/claudefs/wire/wirepb"
)

// Check describes a health check and its state.
type Check struct {
	Code     string `json:"code"`     // stable across releases
	Severity string `json:"severity"` // as in Reason
	Mutable  bool   `json:"mutable"`
	Summary  string `json:"summary"`
	Action   string `json:"action"`  // with commands in double quotes
	Runbook  string `json:"runbook"` // a URL
	Alert    string `json:"alert"`   // the name of its rule for Prometheus
	// External is set if only that rule evaluates the check. Failing is then false.
	External bool  `json:"external"`
	Failing  bool  `json:"failing"`
	Silenced bool  `json:"silenced"` // by a mute or by maintenance
	Mute     *Mute `json:"mute,omitempty"`
}

// Mute hides the warnings of a check, and silences its alert.
type Mute struct {
	Code    string `json:"code"`
	UntilNS int64  `json:"until_ns"` // 0 if it does not expire
	Note    string `json:"note"`
}

// Checks returns all health checks with their state in h, the most severe first.
func (h *Health) Checks() []Check {
	var checks []Check
	for _, c := range healthcheck.All() {
		code := string(c.Code)
		checks = append(checks, Check{
			Code: code, Severity: string(c.Severity), Mutable: c.Mutable(), Summary: c.Summary, Action: c.Action,
			Runbook: c.Runbook(), Alert: c.Alert(), External: c.External,
			Failing: slices.Contains(h.Failing, code), Silenced: slices.Contains(h.Silenced, code), Mute: h.mute(c.Code),
		})
	}
	return checks
}

// mute returns the mute of a check, or nil.
func (h *Health) mute(code healthcheck.Code) *Mute {
	if i := slices.IndexFunc(h.Mutes, func(m Mute) bool { return m.Code == string(code) }); i >= 0 {
		return &h.Mutes[i]
	}
	return nil
}

func (h *Health) isMuted(code healthcheck.Code) bool { return h.mute(code) != nil }

// newMutes omits the mutes of checks that this version does not allow to mute.
func newMutes(r *wirepb.StatusReply) []Mute {
	mutes := []Mute{}
	for _, m := range r.GetMutes() {
		if c, known := healthcheck.Find(healthcheck.Code(m.Code)); !known || c.Mutable() {
			mutes = append(mutes, Mute{Code: m.Code, UntilNS: m.UntilNs, Note: m.Note})
		}
	}
	return mutes
}

// Mute mutes a check for d, or until Unmute if d is zero. It replaces an earlier mute. It fails
// with cfs.Invalid if the check cannot be muted.
func (c *Client) Mute(ctx context.Context, code string, d time.Duration, note string) (string, error) {
	if d != 0 && d < time.Second {
		return "", cfs.Errorf("", cfs.Usage, "invalid duration %v: want at least 1s", units.FormatDuration(d))
	}
	if !cfs.ValidMuteNote(note) {
		return "", cfs.Errorf("", cfs.Usage, "invalid note: want at most %d bytes of UTF-8", cfs.MaxMuteNote)
	}
	return c.changeMute(ctx, wire.VerbHealthMute, &wirepb.Admin{Text: code, TtlMs: uint64(d.Milliseconds()), Note: note})
}

// Unmute ends the mute of a check, if it has one.
func (c *Client) Unmute(ctx context.Context, code string) (string, error) {
	return c.changeMute(ctx, wire.VerbHealthUnmute, &wirepb.Admin{Text: code})
}

func (c *Client) changeMute(ctx context.Context, verb wire.Verb, req *wirepb.Admin) (string, error) {
	if !cfs.ValidCheckCode(req.Text) {
		_, err := healthcheck.Parse(req.Text)
		return "", err
	}
	m, err := c.conn().BriefMap(ctx)
	if err != nil {
		return "", err
	}
	if m.Level < cfs.LevelMutes { // An older leader could not explain this.
		return "", cfs.Errorf("", cfs.Unsupported, `mutes need feature level %d, but the cluster is at level %d: `+
			`upgrade every server, then run "cfs admin upgrade finish"`, cfs.LevelMutes, m.Level)
	}
	return c.execute(ctx, verb, req)
}
