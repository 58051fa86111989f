package tenants

import (
	"cmp"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/raftmeta/fsm"
	"github.com/claudefs/claudefs/wire/wirepb"
)

// maxReported bounds the tokens, and the faults of each kind, in a status.
const maxReported = 8

// AddStatus reports the faults of grants, and the tokens that are ending.
func (s *Service) AddStatus(r *wirepb.StatusReply, now time.Time) error {
	faults, faultsErr := s.faults.Read(s.log, fsm.GrantFaults, nil)
	r.GrantFaultCount = uint32(len(faults))
	listed := map[cfs.GrantFaultKind]int{}
	for _, f := range faults {
		if listed[f.Kind]++; listed[f.Kind] <= maxReported {
			r.GrantFaults = append(r.GrantFaults, &wirepb.GrantFault{Kind: uint32(f.Kind), Grant: []byte(f.Grant), Path: []byte(f.Path), Other: []byte(f.Other)})
		}
	}
	tokens, err := s.ending.Read(s.log, func(r fsm.Reader) ([]fsm.EndingToken, error) { return fsm.EndingTokens(r, now.UnixNano()) }, nil)
	for _, t := range tokens[:min(len(tokens), maxReported)] {
		r.EndingTokens = append(r.EndingTokens, &wirepb.EndingToken{Id: []byte(t.ID), Label: []byte(t.Label), UsesLeft: t.UsesLeft, ExpiresNs: t.ExpiresNS})
	}
	return cmp.Or(faultsErr, err)
}
