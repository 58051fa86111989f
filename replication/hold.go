package replication

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/printable"
	"github.com/claudefs/claudefs/internal/repl"
	"github.com/claudefs/claudefs/raftmeta/fsm"
	"github.com/claudefs/claudefs/replication/internal/link"
	"github.com/claudefs/claudefs/replication/internal/stream"
)

// A site that is promoted without contact stops both directions. When the peer returns, the hold
// ends by itself if the peer has nothing that it had not sent. Otherwise an administrator decides:
// merged file by file, those changes can corrupt data that spans files, such as a database.

// unsentPrefix starts the name of the snapshot that keeps changes which were set aside.
const unsentPrefix = "unsent-"

// howToResolve is the next step of a held site.
const howToResolve = `run "cfs admin replication resolve --set-aside" to keep them only in a snapshot, or "resolve --merge" to apply them`

// stopped reports whether this site lets no changes flow.
func (s *settings) stopped() bool { return s.Paused || s.Promoted }

// heldChanges describes a hold at either site, or returns "". peer may be nil.
func (s *settings) heldChanges(peer *report) string {
	promoted, old := s.trust.Site(), s.trust.Peer()
	if peer != nil && peer.held {
		promoted, old = old, promoted
	} else if !s.Held {
		return ""
	}
	return fmt.Sprintf("%s has changes that it had not sent when %s was promoted, and they are held", old, promoted)
}

// reviewHold ends or confirms the hold of a promoted site, if its peer is connected.
func (l *leader) reviewHold(ctx context.Context) error {
	before := l.stored.Load()
	if !before.Promoted || before.Held || l.linkStatus().State != link.Connected {
		return nil
	}
	if _, err := l.call(ctx, callCommit, nil); err != nil {
		return err
	}
	own, peer, err := l.exchange(ctx)
	if err != nil {
		return err
	}
	unsent := !covers(own, peer)
	switch answer, err := l.call(ctx, callUnsent, repl.Encode(&own.status)); {
	case err == nil:
		unsent = len(answer) > 0
	case !errors.Is(err, cfs.Unsupported):
		return err
	}
	defer l.refreshPeer(ctx)
	return l.update(func(next *settings) error {
		if next.Revision == before.Revision {
			next.Promoted, next.Held = unsent, unsent
		}
		return nil
	})
}

// watchHold calls reviewHold whenever the peer reports, until the term ends.
func (l *leader) watchHold() {
	for l.ctx.Err() == nil {
		changed := l.changed.Next()
		if err := l.reviewHold(l.ctx); err != nil {
			l.cfg.Logger.Debug("cannot ask the other site for its unsent changes", "err", err)
			_ = await(l.ctx, time.After(pollEvery)) // The loop's condition checks the context.
		}
		_ = await(l.ctx, changed)
	}
}

func (l *leader) serveUnsent(ctx context.Context, body []byte) (answer []byte, err error) {
	var peer repl.Status
	if err := cmp.Or(repl.Decode(body, &peer), l.site.Confirm(ctx)); err != nil {
		return nil, err
	}
	err = l.view(func(r fsm.Replica) {
		if stream.HasUnsent(r, &peer) {
			answer = []byte{1}
		}
	})
	return answer, err
}

// resolve ends a hold at either site. If it sets the changes aside, it returns their snapshot.
func (l *leader) resolve(ctx context.Context, setAside bool) (snapshot string, err error) {
	if k := l.link.Load(); k != nil {
		// A site may have just been started. If it does not connect, the checks below say so.
		waiting, cancel := context.WithTimeout(ctx, promoteWait)
		defer cancel()
		_, _ = k.Wait(waiting, func(s link.Status) bool { return s.State == link.Connected })
	}
	if err := l.reviewHold(ctx); err != nil {
		return "", err
	}
	peer, s := l.refreshPeer(ctx), l.stored.Load()
	theirs := peer != nil && peer.promoted
	switch {
	case s.Pairing == 0:
		return "", errUnpaired()
	case peer == nil && (setAside || !s.Promoted):
		return "", cfs.Errorf("", cfs.Busy, "%s is not connected: start it, and check the conduit", s.trust.Peer())
	case !setAside:
	case theirs && s.Promoted && s.ReadOnly == peer.readOnly:
		return "", cfs.Errorf("", cfs.Invalid, "both sites were promoted without contact: first demote only the one whose changes are to be set aside")
	case theirs && (!s.Promoted || s.ReadOnly):
		snapshot, err = l.setAside(ctx)
	case s.Promoted:
		var name []byte
		name, err = l.call(ctx, callSetAside, nil)
		snapshot = printable.Escape(string(name[:min(len(name), cfs.MaxName)]))
	default:
		return "", cfs.Errorf("", cfs.Invalid, "no changes are held")
	}
	if errors.Is(err, cfs.Unsupported) {
		err = cfs.Errorf("", cfs.Invalid, "setting changes aside needs feature level %d at the site that has them: upgrade it, or rebuild it", cfs.LevelSharing)
	}
	if err == nil && theirs {
		_, err = l.call(ctx, callRelease, nil)
	}
	if err != nil {
		return "", err
	}
	l.cfg.Logger.Info("admin command executed", "action", "RESOLVE", "set_aside", setAside)
	return snapshot, l.release()
}

// release ends this site's hold.
func (l *leader) release() error {
	return l.update(func(next *settings) error {
		next.Promoted, next.Held = false, false
		return nil
	})
}

// setAside keeps this site's tree in a snapshot, and makes the site a read-only copy of its peer.
func (l *leader) setAside(ctx context.Context) (snapshot string, err error) {
	err = l.update(func(next *settings) error {
		own, err := l.ownReport(next)
		if next.ReadOnly = true; err == nil && own.level < cfs.LevelSharing {
			err = cfs.E("set changes aside", cfs.Unsupported, nil)
		}
		return err
	})
	if err == nil {
		err = l.site.SyncSessions(ctx)
	}
	if err == nil {
		snapshot, err = stream.Snapshot(ctx, stream.Config{State: l.site, Now: l.cfg.Now}, unsentPrefix, "sync/unsent")
	}
	if err != nil {
		return "", err
	}
	l.cfg.Logger.Warn("set this site's unsent changes aside in a snapshot of the root", "name", snapshot)
	return snapshot, l.update(func(next *settings) error {
		next.Transition.Set = repl.Rewound | repl.Mirroring | repl.Discarding
		next.restarts++
		return nil
	})
}
