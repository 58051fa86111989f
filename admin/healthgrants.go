package admin

import (
	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/healthcheck"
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
