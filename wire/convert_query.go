package wire

import (
	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/wire/wirepb"
)

// QueryToPB is the query as a message.
func QueryToPB(q *cfs.Query) *wirepb.Query {
	return &wirepb.Query{
		Kind: uint32(q.Kind), Ino: uint64(q.Ino), Dir: uint64(q.Dir), Name: nameToPB(q.Name),
		Off: q.Off, End: q.End, Limit: q.Limit, WithAttrs: q.WithAttrs, ByCookie: q.ByCookie, RecallIdle: q.RecallIdle,
		ExportRoot: uint64(q.ExportRoot), Stride: q.Stride, RecordLen: q.RecordLen, Since: q.Since,
		Queued: q.Queued, Sparse: q.Sparse, Passive: q.Passive, Scan: scanToPB(q.Scan), Subscription: subscriptionToPB(q.Subscription),
		Pg: uint32(q.PG), StripeSession: uint64(q.Stripe.Session), StripeCounter: q.Stripe.Counter,
		Stripes: list(q.Stripes, stripeRefToPB), BeforeNs: q.BeforeNS,
		Session: uint64(q.Session), Epoch: q.Epoch, Open: q.Open, Write: q.Write, Lock: lockToPB(q.Lock), Index: q.Index, WaitMs: q.WaitMS,
		Uid: q.Cred.UID, Gid: q.Cred.GID, Groups: q.Cred.Groups, Enforce: q.Cred.Enforce,
		Ahead: list(q.Ahead, func(i cfs.Ino) uint64 { return uint64(i) }), OpenListed: q.OpenListed,
		Names: list(q.Names, nameToPB), Snapshot: q.Snapshot, Inos: list(q.Inos, func(i cfs.Ino) uint64 { return uint64(i) }),
		Pgs: list(q.PGs, func(id cfs.PGID) uint32 { return uint32(id) }), WithAcls: q.WithACLs, KeepAhead: q.KeepAhead,
	}
}

// QueryFromPB checks a message and is the query in it.
func QueryFromPB(m *wirepb.Query) (*cfs.Query, error) {
	r := refusal{op: "decode query"}
	r.check(len(m.GetStripes()) <= cfs.MaxFates, "%d stripes exceed the limit of %d", len(m.GetStripes()), cfs.MaxFates)
	r.check(len(m.GetAhead()) <= cfs.MaxAhead, "%d inodes to prefetch exceed the limit of %d", len(m.GetAhead()), cfs.MaxAhead)
	r.check(len(m.GetNames()) <= cfs.MaxQueryNames, "%d names exceed the limit of %d", len(m.GetNames()), cfs.MaxQueryNames)
	r.check(len(m.GetInos()) <= cfs.MaxQueryInodes, "%d inodes exceed the limit of %d", len(m.GetInos()), cfs.MaxQueryInodes)
	r.check(len(m.GetPgs()) <= cfs.MaxQueryPGs, "%d groups exceed the limit of %d", len(m.GetPgs()), cfs.MaxQueryPGs)
	if r.err != nil {
		return nil, r.err
	}
	q := &cfs.Query{
		Kind: cfs.QueryKind(r.narrow8("query kind", m.GetKind())), Ino: cfs.Ino(m.GetIno()), Dir: cfs.Ino(m.GetDir()),
		Off: m.GetOff(), End: m.GetEnd(), Limit: m.GetLimit(), WithAttrs: m.GetWithAttrs(), ByCookie: m.GetByCookie(), RecallIdle: m.GetRecallIdle(),
		ExportRoot: cfs.Ino(m.GetExportRoot()), WithACLs: m.GetWithAcls(), KeepAhead: m.GetKeepAhead(),
		PG: cfs.PGID(m.GetPg()), Stripe: stripeID(m.GetStripeSession(), m.GetStripeCounter()),
		Stripes: list(m.GetStripes(), stripeRefFromPB), BeforeNS: m.GetBeforeNs(),
		Session: cfs.SessionID(m.GetSession()), Epoch: m.GetEpoch(), Open: m.GetOpen(), Write: m.GetWrite(), Lock: r.lock(m.GetLock()),
		Index: m.GetIndex(), WaitMS: m.GetWaitMs(),
		Cred:  credFromPB(m.GetUid(), m.GetGid(), m.GetGroups(), m.GetEnforce()),
		Ahead: list(m.GetAhead(), func(i uint64) cfs.Ino { return cfs.Ino(i) }), OpenListed: m.GetOpenListed(),
		Stride: m.GetStride(), RecordLen: m.GetRecordLen(), Since: m.GetSince(),
		Queued: m.GetQueued(), Sparse: m.GetSparse(), Passive: m.GetPassive(), Scan: r.scan(m.GetScan()), Subscription: r.subscription(m.GetSubscription()),
		Names: list(m.GetNames(), func(b []byte) string { return r.entry("name", b) }), Snapshot: m.GetSnapshot(),
		Inos: list(m.GetInos(), func(i uint64) cfs.Ino { return cfs.Ino(i) }),
		PGs:  list(m.GetPgs(), func(id uint32) cfs.PGID { return cfs.PGID(id) }),
	}
	r.check(len(q.Cred.Groups) <= MaxCredGroups, "%d groups exceed the limit of %d", len(q.Cred.Groups), MaxCredGroups)
	r.check(q.Kind.Valid(), "unknown query kind %d", q.Kind)
	if q.Kind == cfs.QueryLookup || q.Kind == cfs.QueryLookupFold || q.Kind == cfs.QueryReadDir && len(m.GetName()) > 0 {
		q.Name = r.entry("name", m.GetName())
	} else {
		q.Name = r.label("name", m.GetName())
	}
	if r.err != nil {
		return nil, r.err
	}
	return q, nil
}

// AnswerToPB is the answer as a message.
func AnswerToPB(a *cfs.Answer) *wirepb.Answer {
	m := &wirepb.Answer{
		Kind: uint32(a.Kind), Attr: AttrToPB(&a.Attr), Dir: AttrToPB(&a.Dir), Value: a.Value,
		Names:   list(a.Names, func(s string) []byte { return []byte(s) }),
		Entries: list(a.Entries, direntToPB),
		Extents: list(a.Extents, extentToPB),
		Statfs:  StatfsToPB(&a.Statfs),
		Acls:    aclsToPB(a.ACLs),
		Freed: list(a.Freed, func(f cfs.Freed) *wirepb.Freed {
			return &wirepb.Freed{Pos: f.Pos, Pg: uint32(f.PG), StripeSession: uint64(f.Stripe.Session), StripeCounter: f.Stripe.Counter}
		}),
		More: a.More, ByCookie: a.ByCookie, NoXattrs: a.NoXattrs, Relayed: a.Relayed, Quiet: a.Quiet, PauseUs: a.PauseUS, Sweep: a.Sweep, Resumed: a.Resumed,
		Stripes: list(a.Stripes, func(s cfs.StripeInfo) *wirepb.StripeInfo {
			return &wirepb.StripeInfo{Ref: stripeRefToPB(s.StripeRef), Len: s.Len, Refs: s.Refs, Live: s.Live, Saved: s.Saved}
		}),
		Fates:   list(a.Fates, func(f cfs.Fate) uint32 { return uint32(f) }),
		Windows: list(a.Windows, windowToPB),
		Usage:   list(a.Usage, UsageToPB),

		Leased: a.Leased, Shared: a.Shared, Lock: lockToPB(a.Lock), Changes: list(a.Changes, changeToPB), Consumers: list(a.Consumers, consumerToPB),
		Sessions: list(a.Sessions, sessionToPB), Tokens: list(a.Tokens, func(t cfs.Token) *wirepb.Token { return TokenToPB(&t) }),
		Enrolled: list(a.Enrolled, enrolledToPB),
		Ahead: list(a.Ahead, func(o cfs.Opened) *wirepb.Opened {
			return &wirepb.Opened{Attr: AttrToPB(&o.Attr), Extents: list(o.Extents, extentToPB), Kept: o.Kept}
		}),
		Room: quotaToPB(cfs.Quota(a.Room)), Volumes: list(a.Volumes, volumeToPB), Snapshots: list(a.Snapshots, snapshotToPB),
		Schedules: list(a.Schedules, scheduleToPB), Backups: list(a.Backups, backupToPB),
		Inodes: list(a.Inodes, scannedToPB), Rows: list(a.Rows, extentRowToPB), SparseRows: list(a.SparseRows, mixedRowToPB),
		Grants: list(a.Grants, GrantToPB), ClientLimits: list(a.ClientLimits, clientLimitToPB), OwnerQuotas: list(a.OwnerQuotas, ownerQuotaToPB),
	}
	if a.Next != (cfs.Window{}) {
		m.Next = windowToPB(a.Next)
	}
	if a.Map != nil {
		m.Map = MapToPB(a.Map)
	}
	return m
}

// AnswerFromPB checks a message and is the answer in it. It shares the
// message's byte slices.
func AnswerFromPB(m *wirepb.Answer) (*cfs.Answer, error) {
	r := refusal{op: "decode query response"}
	a := &cfs.Answer{
		Kind: cfs.Kind(r.narrow8("kind", m.GetKind())), Attr: AttrFromPB(m.GetAttr()), Dir: AttrFromPB(m.GetDir()), Value: some(m.GetValue()),
		Names:   list(m.GetNames(), func(b []byte) string { return r.label("attribute name", b) }),
		Entries: list(m.GetEntries(), r.dirent),
		Extents: list(m.GetExtents(), r.extent),
		Statfs:  StatfsFromPB(m.GetStatfs()),
		ACLs:    r.acls(m.GetAcls()),
		Freed: list(m.GetFreed(), func(f *wirepb.Freed) cfs.Freed {
			return cfs.Freed{Pos: f.GetPos(), PG: cfs.PGID(f.GetPg()), Stripe: cfs.StripeID{Session: cfs.SessionID(f.GetStripeSession()), Counter: f.GetStripeCounter()}}
		}),
		More: m.GetMore(), ByCookie: m.GetByCookie(), NoXattrs: m.GetNoXattrs(), Relayed: m.GetRelayed(), Quiet: m.GetQuiet(),
		PauseUS: m.GetPauseUs(), Sweep: m.GetSweep(), Resumed: m.GetResumed(),
		Stripes: list(m.GetStripes(), func(s *wirepb.StripeInfo) cfs.StripeInfo {
			return cfs.StripeInfo{StripeRef: stripeRefFromPB(s.GetRef()), Len: s.GetLen(), Refs: s.GetRefs(), Live: s.GetLive(), Saved: s.GetSaved()}
		}),
		Fates:   list(m.GetFates(), r.fate),
		Windows: list(m.GetWindows(), r.window),
		Next:    r.window(m.GetNext()),
		Usage:   list(m.GetUsage(), UsageFromPB),

		Leased: m.GetLeased(), Shared: m.GetShared(), Lock: r.lock(m.GetLock()), Changes: list(m.GetChanges(), r.change), Consumers: list(m.GetConsumers(), r.consumer),
		Sessions: list(m.GetSessions(), r.session), Tokens: list(m.GetTokens(), r.token), Enrolled: list(m.GetEnrolled(), r.enrolled),
		Ahead: list(m.GetAhead(), func(o *wirepb.Opened) cfs.Opened {
			return cfs.Opened{Attr: AttrFromPB(o.GetAttr()), Extents: list(o.GetExtents(), r.extent), Kept: o.GetKept()}
		}),
		Room: cfs.Room(quotaFromPB(m.GetRoom())), Volumes: list(m.GetVolumes(), r.volume), Snapshots: list(m.GetSnapshots(), r.snapshot),
		Schedules: list(m.GetSchedules(), r.schedule), Backups: list(m.GetBackups(), r.backup),
		Inodes: list(m.GetInodes(), r.scanned), Rows: list(m.GetRows(), r.extentRow), SparseRows: list(m.GetSparseRows(), r.mixedRow),
		Grants: list(m.GetGrants(), r.grant), ClientLimits: list(m.GetClientLimits(), r.clientLimit), OwnerQuotas: list(m.GetOwnerQuotas(), r.ownerQuota),
	}
	if m.GetMap() != nil {
		a.Map = r.clusterMap(m.GetMap())
	}
	if r.err != nil {
		return nil, r.err
	}
	return a, nil
}

func direntToPB(d cfs.Dirent) *wirepb.Dirent {
	m := &wirepb.Dirent{Name: nameToPB(d.Name), Ino: uint64(d.Ino), Mode: d.Mode, NoXattrs: d.NoXattrs, Acls: aclsToPB(d.ACLs)}
	if d.Attr != nil {
		m.Attr = AttrToPB(d.Attr)
	}
	return m
}

func (r *refusal) dirent(m *wirepb.Dirent) cfs.Dirent {
	d := cfs.Dirent{Name: r.entry("entry name", m.GetName()), Ino: cfs.Ino(m.GetIno()), Mode: m.GetMode(), NoXattrs: m.GetNoXattrs(), ACLs: r.acls(m.GetAcls())}
	if m.GetAttr() != nil {
		a := AttrFromPB(m.GetAttr())
		d.Attr = &a
	}
	return d
}

func aclsToPB(a cfs.ACLs) *wirepb.ACLs {
	if !a.Known {
		return nil
	}
	return &wirepb.ACLs{AccessAcl: []byte(a.Access), DefaultAcl: []byte(a.Default)}
}

func (r *refusal) acls(m *wirepb.ACLs) cfs.ACLs {
	if m == nil {
		return cfs.ACLs{}
	}
	if size := max(len(m.AccessAcl), len(m.DefaultAcl)); size > cfs.MaxXattrValue {
		r.check(false, "an ACL of %d bytes exceeds the limit of %d", size, cfs.MaxXattrValue)
	}
	return cfs.ACLs{Known: true, Access: string(m.AccessAcl), Default: string(m.DefaultAcl)}
}

func stripeID(session, counter uint64) cfs.StripeID {
	return cfs.StripeID{Session: cfs.SessionID(session), Counter: counter}
}

func stripeRefToPB(s cfs.StripeRef) *wirepb.StripeRef {
	return &wirepb.StripeRef{Pg: uint32(s.PG), StripeSession: uint64(s.Stripe.Session), StripeCounter: s.Stripe.Counter}
}

func stripeRefFromPB(m *wirepb.StripeRef) cfs.StripeRef {
	return cfs.StripeRef{PG: cfs.PGID(m.GetPg()), Stripe: stripeID(m.GetStripeSession(), m.GetStripeCounter())}
}

func (r *refusal) fate(v uint32) cfs.Fate {
	r.check(v >= uint32(cfs.FateLive) && v <= uint32(cfs.FateDead), "unknown stripe liveness %d", v)
	return cfs.Fate(v)
}

func windowToPB(w cfs.Window) *wirepb.Window {
	return &wirepb.Window{Ino: uint64(w.Ino), Off: w.Off, End: w.End}
}

// window takes the zero Window for nil.
func (r *refusal) window(m *wirepb.Window) cfs.Window {
	w := cfs.Window{Ino: cfs.Ino(m.GetIno()), Off: m.GetOff(), End: m.GetEnd()}
	r.check(w.Off <= cfs.MaxFileSize && w.End <= cfs.MaxFileSize, "window [%d, %d) ends beyond the maximum file size", w.Off, w.End)
	return w
}

// UsageToPB is what a group holds as a message.
func UsageToPB(u cfs.GroupUsage) *wirepb.GroupUsage {
	return &wirepb.GroupUsage{Pg: uint32(u.PG), Stripes: u.Stripes, RawBytes: u.RawBytes}
}

// UsageFromPB is what a group holds.
func UsageFromPB(m *wirepb.GroupUsage) cfs.GroupUsage {
	return cfs.GroupUsage{PG: cfs.PGID(m.GetPg()), Stripes: m.GetStripes(), RawBytes: m.GetRawBytes()}
}

// StatfsToPB is nil for the zero Statfs.
func StatfsToPB(s *cfs.Statfs) *wirepb.Statfs {
	if *s == (cfs.Statfs{}) {
		return nil
	}
	return &wirepb.Statfs{TotalBytes: s.TotalBytes, FreeBytes: s.FreeBytes, Inodes: s.Inodes, MaxInodes: s.MaxInodes}
}

// StatfsFromPB is the zero Statfs for nil.
func StatfsFromPB(m *wirepb.Statfs) cfs.Statfs {
	return cfs.Statfs{TotalBytes: m.GetTotalBytes(), FreeBytes: m.GetFreeBytes(), Inodes: m.GetInodes(), MaxInodes: m.GetMaxInodes()}
}
