package replication

import (
	"context"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/repl"
	"github.com/claudefs/claudefs/raftmeta/fsm"
	"github.com/claudefs/claudefs/replication/internal/link"
)

const (
	// pollEvery is the pause between exchanges of reports.
	pollEvery = time.Second
	// pollTimeout bounds an exchange that a status does not depend on.
	pollTimeout = 2 * time.Second
)

// The first byte of a request to the peer says what follows. The numbers are stable.
const (
	callStream       byte = iota + 1 // a request for the source
	callStreamBulk                   // the same, on a bulk lane
	callReport                       // a report; the response is the peer's
	callCommit                       // nothing; returns when the peer's clients have committed
	callTrace                        // a ReplicationTraceFilter; the response is a ReplicationReply
	callUnsent                       // a repl.Status; the response is empty if nothing is unsent
	callSetAside                     // nothing; the response names the peer's snapshot
	callRelease                      // nothing; the peer ends its hold
	callStreamMarked                 // like callStream; the response is a marked
	callPolicies                     // a policy.Request
	callSettle                       // nothing; the response is a settled
)

// call sends a request to the peer.
func (l *leader) call(ctx context.Context, kind byte, body []byte) ([]byte, error) {
	k := l.link.Load()
	if k == nil {
		return nil, errUnpaired()
	}
	return k.Call(ctx, kind == callStreamBulk, append([]byte{kind}, body...))
}

func errUnpaired() error {
	return cfs.Errorf("", cfs.Invalid, `this site is not paired: see "cfs admin replication pair --help"`)
}

// servePeer handles the peer's requests.
func (l *leader) servePeer(ctx context.Context, request []byte) ([]byte, error) {
	if len(request) == 0 {
		return nil, cfs.Errorf("", cfs.BadRequest, "empty request from the other site")
	}
	switch kind, body := request[0], request[1:]; kind {
	case callStream, callStreamBulk:
		return l.serveStream(ctx, kind == callStreamBulk, body)
	case callStreamMarked:
		return l.serveMarked(ctx, body)
	case callPolicies:
		return l.servePolicies(ctx, body)
	case callSettle:
		s, err := l.settle(ctx)
		return repl.Encode(&s), err
	case callReport:
		return l.serveReport(ctx, body)
	case callCommit:
		return nil, l.site.SyncSessions(ctx)
	case callTrace:
		return l.serveTrace(body)
	case callUnsent:
		return l.serveUnsent(ctx, body)
	case callSetAside:
		name, err := l.setAside(ctx)
		return []byte(name), err
	case callRelease:
		return nil, l.release()
	default:
		return nil, cfs.Errorf("", cfs.Unsupported, "%s does not support request %d: upgrade it", l.stored.Load().trust.Site(), kind)
	}
}

func (l *leader) serveReport(ctx context.Context, body []byte) ([]byte, error) {
	peer, err := decodeReport(body)
	if err != nil {
		return nil, err
	}
	l.notePeer(peer, false)
	own, err := l.confirmedReport(ctx)
	if err != nil {
		return nil, err
	}
	return own.encodeFor(peer), nil
}

// confirmedReport returns a report that includes every command committed before the call.
func (l *leader) confirmedReport(ctx context.Context) (*report, error) {
	if err := l.site.Confirm(ctx); err != nil {
		return nil, err
	}
	r, err := l.ownReport(l.stored.Load())
	if err == nil {
		err = l.view(func(local fsm.Replica) { r.schedules = local.ScheduledDirs() })
	}
	return r, err
}

// exchange sends this site's report and returns the peer's, which is the later one.
func (l *leader) exchange(ctx context.Context) (own, peer *report, err error) {
	if own, err = l.confirmedReport(ctx); err != nil {
		return nil, nil, err
	}
	response, err := l.call(ctx, callReport, own.encodeFor(l.observed.peerReport()))
	if err == nil {
		peer, err = decodeReport(response)
	}
	if err != nil {
		return nil, nil, err
	}
	if peer.pairing != own.pairing {
		return nil, nil, cfs.Errorf("", cfs.Unavailable, "the pairing has changed")
	}
	l.notePeer(peer, false)
	if covers(own, peer) {
		l.observed.succeed()
	}
	return own, peer, nil
}

func (l *leader) notePeer(r *report, hello bool) {
	if r.pairing == l.stored.Load().Pairing {
		l.observed.setPeer(r, l.cfg.Now(), hello)
		l.changed.Notify()
	}
}

// refreshPeer exchanges reports if the peer is connected, and returns the peer's. After a failure
// it returns nil, and the last report stays.
func (l *leader) refreshPeer(ctx context.Context) *report {
	if l.linkStatus().State != link.Connected {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, pollTimeout)
	defer cancel()
	_, peer, err := l.exchange(ctx)
	if err != nil {
		l.cfg.Logger.Debug("cannot exchange reports with the other site", "err", err)
	}
	return peer
}

// linkStatus returns the zero Status if there is no link.
func (l *leader) linkStatus() link.Status {
	if k := l.link.Load(); k != nil {
		return k.Status()
	}
	return link.Status{}
}

// connectedPeer returns the peer's last report, or nil unless the link is connected.
func (l *leader) connectedPeer(s link.Status) *report {
	if s.State != link.Connected {
		return nil
	}
	return l.observed.peerReport()
}

// pollPeer refreshes the peer's report and the transfer rates, and logs changes of the alarm, until
// the term ends. It sleeps while the site is unpaired.
func (l *leader) pollPeer() {
	for logged := ""; l.ctx.Err() == nil; {
		if changed := l.changed.Next(); l.stored.Load().Pairing == 0 {
			_ = await(l.ctx, changed) // The loop's condition checks the context.
			continue
		}
		if await(l.ctx, time.After(pollEvery)) != nil {
			return
		}
		if peer := l.refreshPeer(l.ctx); peer != nil {
			l.storePeerSchedules(peer)
		}
		l.sent.sample(time.Now())
		l.received.sample(time.Now())
		if s, err := l.status(); err == nil && (s.Alarm == "") != (logged == "") {
			if logged = s.Alarm; logged != "" {
				l.cfg.Logger.Error("replication alarm", "cause", s.Alarm, "next_step", s.NextStep)
			} else {
				l.cfg.Logger.Info("the replication alarm has cleared")
			}
		}
	}
}
