package replication

import (
	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/printable"
	"github.com/claudefs/claudefs/internal/repl"
	"github.com/claudefs/claudefs/raftmeta/fsm"
	"github.com/claudefs/claudefs/replication/internal/stream"
)

// maxReportText bounds each text in a report, in bytes. A report must fit link.MaxHello.
const maxReportText = 2 << 10

// report is what a site tells its peer about itself.
type report struct {
	pairing   uint64
	site      uint8
	level     cfs.Level
	idHash    string
	nowNS     int64
	status    repl.Status
	paused    bool
	readOnly  bool
	clockLead int64  // by how much the receiver's clock is ahead, if that has raised an alarm
	failure   string // why the site's streams last failed
	stuck     bool   // they have been failing for alarmAfter
	standing
	// schedules has the first directories with a snapshot schedule. Only an exchange of reports
	// between sites at cfs.LevelContainment has them.
	schedules []cfs.Ino
}

// standing is the part of a report that needs cfs.LevelSharing at its receiver.
type standing struct {
	condition      repl.Condition
	promoted, held bool
	fallback       string // see stream.Fallback
}

// encodeFor encodes as much of a report as the peer understands. peer is nil if it is unknown.
func (r report) encodeFor(peer *report) []byte {
	if peer == nil || peer.level < cfs.LevelSharing {
		r.standing = standing{}
	}
	if peer == nil || peer.level < cfs.LevelContainment {
		r.schedules = nil
	}
	return repl.Encode(&r)
}

// Code implements repl.Message.
func (r *report) Code(c *repl.Codec) {
	repl.Uint(c, &r.pairing)
	repl.Uint(c, &r.site)
	repl.Uint(c, &r.level)
	c.String(&r.idHash)
	c.Int(&r.nowNS)
	r.status.Code(c)
	c.Flags(&r.paused, &r.readOnly, &r.stuck)
	c.Int(&r.clockLead)
	c.String(&r.failure)
	c.Extension(func() bool { return r.standing != standing{} || len(r.schedules) > 0 }, func() {
		repl.Uint(c, &r.condition)
		c.Flags(&r.promoted, &r.held)
		c.String(&r.fallback)
		c.Extension(func() bool { return len(r.schedules) > 0 }, func() { c.Inos(&r.schedules) })
	})
}

// decodeReport validates the peer's report, and makes its texts safe to print.
func decodeReport(b []byte) (*report, error) {
	const op = "read the other site's report"
	r := &report{}
	if err := repl.Decode(b, r); err != nil {
		return nil, cfs.E(op, cfs.KindOf(err), err)
	}
	if r.site > 1 || r.nowNS < 0 || max(len(r.idHash), len(r.failure), len(r.fallback)) > maxReportText || len(r.schedules) > repl.MaxPeerSchedules {
		return nil, cfs.Errorf(op, cfs.BadRequest, "a field is out of range")
	}
	r.idHash, r.failure, r.fallback = printable.Escape(r.idHash), printable.Escape(r.failure), printable.Escape(r.fallback)
	return r, nil
}

// ownReport describes this site.
func (l *leader) ownReport(s *settings) (*report, error) {
	r := &report{pairing: s.Pairing, site: s.Site, idHash: s.idHash, paused: s.stopped()}
	err := l.view(func(local fsm.Replica) {
		r.status, r.level = local.Status(), local.Level()
		r.standing = standing{local.Condition(), s.Promoted, s.Held, stream.Fallback(local).Name}
	})
	r.readOnly = s.ReadOnly || r.condition.Has(repl.Rewound)
	now := l.cfg.Now()
	r.nowNS, r.clockLead = now.UnixNano(), int64(l.observed.clockLead(now, r.status.Counters.Clock))
	r.failure, r.stuck = l.observed.failure()
	r.failure = r.failure[:min(len(r.failure), maxReportText)]
	return r, err
}

// covers reports whether the receiver has applied everything that the sender had committed when
// its report was made.
func covers(receiver, sender *report) bool {
	in, out := &receiver.status.Inbox, &sender.status.Outbox
	return !out.Stopped && in.Stream == out.Stream && in.Sync == nil && in.Position >= out.Next
}

// hasApplied is like covers, but also requires that the receiver has set no inode aside, and has
// ended any catch-up.
func hasApplied(receiver, sender *report) bool {
	return covers(receiver, sender) && receiver.status.Inbox.Syncs > 0 && receiver.status.SetAside == 0 &&
		receiver.condition == 0 && receiver.fallback == ""
}
