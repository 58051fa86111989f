package wire

import (
	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/wire/wirepb"
)

func scanToPB(s cfs.Scan) *wirepb.Scan {
	if s == (cfs.Scan{}) {
		return nil
	}
	return &wirepb.Scan{Kind: uint32(s.Kind), Done: s.Done, Total: s.Total}
}

func (r *refusal) scan(m *wirepb.Scan) cfs.Scan {
	return cfs.Scan{Kind: cfs.ScanKind(r.narrow8("scan kind", m.GetKind())), Done: m.GetDone(), Total: m.GetTotal()}
}

func subscriptionToPB(s cfs.Subscription) *wirepb.Subscription {
	if s.ID == 0 {
		return nil
	}
	return &wirepb.Subscription{Id: s.ID, Listed: s.Listed, Groups: list(s.Groups, func(id cfs.PGID) uint32 { return uint32(id) })}
}

func (r *refusal) subscription(m *wirepb.Subscription) cfs.Subscription {
	groups := m.GetGroups()
	r.check(len(groups) <= cfs.MaxSubscribed, "%d groups exceed the limit of %d", len(groups), cfs.MaxSubscribed)
	if m.GetId() == 0 || r.err != nil {
		return cfs.Subscription{}
	}
	return cfs.Subscription{ID: m.Id, Listed: m.Listed, Groups: list(groups, func(id uint32) cfs.PGID { return cfs.PGID(id) })}
}
