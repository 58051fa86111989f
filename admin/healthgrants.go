package admin

import (
	"fmt"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/healthcheck"
	"github.com/claudefs/claudefs/internal/printable"
	"github.com/claudefs/claudefs/internal/units"
)

// checkGrants warns of granted paths that differ from those paths on other clients.
func (h *Health) checkGrants(v *survey) {
	faults, code := v.Reply.GetGrantFaults(), healthcheck.GrantMoved
	for _, f := range faults {
		var text string
		args := []any{f.Grant, f.Path, f.Other}
		switch kind := cfs.GrantFaultKind(f.Kind); {
		case kind == cfs.GrantMoved && len(f.Other) == 0:
			code, text, args = healthcheck.GrantMoved, "grant %q does not have the directory that has replaced %q", args[:2]
		case kind == cfs.GrantMoved:
			code, text = healthcheck.GrantMoved, "the clients of grant %q see at %q what is now %q"
		case kind == cfs.GrantBypassesMode:
			code, text = healthcheck.GrantBypass, "grant %q opens %q to users whom %q excludes"
		case kind == cfs.GrantBypassesQuota:
			code, text = healthcheck.GrantBypass, "grant %q has %q, where the user and group quotas of %q do not apply"
		default:
			continue
		}
		r := h.report(code, text, args...)
		r.Path, r.Summary = string(f.Path), code.Check().Summary
	}
	if total := int(v.Reply.GetGrantFaultCount()); total > len(faults) {
		h.report(code, "grants have %d such warnings, and only the first %d are shown", total, len(faults))
	}
}

// checkTokens warns of the reusable tokens that are ending.
func (h *Health) checkTokens(v *survey) {
	for _, t := range v.Reply.GetEndingTokens() {
		name := printable.Escape(string(t.Id))
		if len(t.Label) > 0 {
			name += fmt.Sprintf(" (%q)", t.Label)
		}
		state := fmt.Sprintf("has %s left until %s", units.Count(uint64(t.UsesLeft), "use"), time.Unix(0, t.ExpiresNs).UTC().Format(time.RFC3339))
		if t.UsesLeft == 0 || t.ExpiresNs <= time.Now().UnixNano() {
			state = "is used up or has expired, so new machines are refused"
		}
		h.report(healthcheck.TokenEnding, "token %s %s", name, state).Summary = "a reusable token is ending"
	}
}
