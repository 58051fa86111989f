package admin

import (
	"cmp"

	"github.com/claudefs/claudefs/cfs"
)

// PolicyMode says whether two sites replicate their policies: volumes, quotas and grants. Tokens,
// certificates and the limits of single keys always belong to one site.
type PolicyMode string

// The policy modes.
const (
	// PoliciesShared applies a change at either site to both. In a conflict, the narrower access wins.
	PoliciesShared PolicyMode = "shared"
	// PoliciesSeparate gives each site its own policies.
	PoliciesSeparate PolicyMode = "separate"
)

// checkPolicyMode returns an error unless the leader has applied the requested mode. An older
// leader ignores the request, and reports no mode.
func (s *ReplicationStatus) checkPolicyMode(share bool) error {
	want := PoliciesSeparate
	if share {
		want = PoliciesShared
	}
	switch s.Policies {
	case want:
		return nil
	case "":
		return cfs.Errorf("--policies", cfs.Unsupported, "the leader is too old for this setting: "+
			`upgrade every server of both sites, then run "cfs admin upgrade finish" at each`)
	}
	return cfs.Errorf("--policies", cfs.Conflict, "the policies are still %s: %s",
		s.Policies, cmp.Or(s.PolicyNote, "another administrator may have switched them back"))
}

// sharedPolicyNote returns why shared policies cannot be merged now, or "".
func (s *ReplicationStatus) sharedPolicyNote() string {
	if s.Policies != PoliciesShared {
		return ""
	}
	return s.PolicyNote
}
