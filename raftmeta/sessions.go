package raftmeta

import (
	"cmp"
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/invariants"
	"github.com/claudefs/claudefs/internal/use"
	"github.com/claudefs/claudefs/raftmeta/fsm"
	"github.com/claudefs/claudefs/raftmeta/internal/auth"
	"github.com/claudefs/claudefs/raftmeta/internal/control"
	"github.com/claudefs/claudefs/raftmeta/internal/usetrack"
	"github.com/claudefs/claudefs/wire"
)

// loadSessions adds the sessions that were open at the start of the term.
func (ls *leaderState) loadSessions(r fsm.Reader, open []fsm.Session) error {
	var writers []cfs.SessionID
	ls.use = usetrack.New(ls.host, ls.clock.Now)
	for _, s := range open {
		if !isService(s.Name) {
			writers = append(writers, s.ID)
			ls.use.Add(s.ID, s.Name, true)
		}
	}
	ls.keys = auth.NewSessionKeys(open)
	ls.ledger = newLedger(writers, (&spaceSurvey{ls: ls}).measure, ls.sessions.keepsReservation)
	ls.meter = newSpaceMeter(ls.ledger.remeasure, func() error { return ls.host.NotLeader("measure free space") })
	ls.leases.isBackground = ls.sessions.isBackground
	ls.sessions = sessionKeeper{log: ls.host, cfg: ls.cfg, leases: ls.leases, ledger: ls.ledger, losing: ls.commitUseGaps}
	ls.replays = replayKeeper{log: ls.host, logger: ls.cfg.Logger, sessions: &ls.sessions.sessionTable, leases: ls.leases}
	ls.lockLeases = lockLeases{log: ls.host, leases: ls.leases, sessions: &ls.sessions, waits: ls.waits, contested: map[cfs.Ino]int{}}
	err := ls.sessions.load(r, open)
	return cmp.Or(err, ls.replays.load(r, writers...))
}

// isService reports whether a session is a server's restriper, replicator or purge, which has no
// open files, leases or dirty data. Those of the previous leader have usually died with it, and a
// new leader must not wait for their sessions to expire.
func isService(name string) bool {
	return strings.HasPrefix(name, cfs.RestriperName) || strings.HasPrefix(name, cfs.ReplicatorName) || name == use.PurgerName
}

// noteSessions records the sessions that a batch of log entries has opened or ended.
func (ls *leaderState) noteSessions(changes []sessionChange) {
	for _, c := range changes {
		if c.ended {
			ls.keys.Remove(c.id)
			ls.use.Remove(c.id)
			continue
		}
		ls.keys.Add(c.id, c.key)
		if !isService(c.name) {
			ls.use.Add(c.id, c.name, false)
		}
	}
	if len(changes) > 0 {
		ls.leases.note(changes)
		ls.gateways.forget(changes)
	}
	for _, c := range changes {
		if c.ended {
			ls.sessions.remove(c.id)
		} else {
			ls.sessions.add(c.id, c.name, false)
		}
	}
	if invariants.Enabled && len(changes) > 0 {
		ls.checkSessions(changes)
	}
}

// renewSession restarts the timer of the peer's session, and confirms that this node still leads.
func (ls *leaderState) renewSession(ctx context.Context, id cfs.SessionID, p *wire.Peer) error {
	renew := func() (bool, error) {
		if open, err := ls.keys.Check(id, p); !open || err != nil {
			return false, err
		}
		return ls.sessions.renew(ctx, id)
	}
	renewed, err := renew()
	if err != nil {
		return err
	}
	// The leader suspends or fences a session in memory before it proposes that, so a renewal need not
	// wait for the backlog. A refusal must: it is final, and the backlog may open the session.
	if err := ls.awaitRound(ctx, "heartbeat", renewed); err != nil {
		return err
	}
	if !renewed {
		if renewed, err = renew(); !renewed && err == nil {
			err = cfs.Errorf("heartbeat", cfs.NoSession, "session %d is unknown or expired", id)
		}
	}
	return err
}

// sessions answers cfs.QuerySessions, including the leader's soft state.
func (n *Node) sessions(ctx context.Context, q *cfs.Query) (*cfs.Answer, error) {
	a, err := n.query(ctx, q)
	if err != nil {
		return nil, err
	}
	ls := n.leading.Load()
	if ls == nil {
		return nil, n.notLeader("sessions")
	}
	for i := range a.Sessions {
		ls.describe(&a.Sessions[i])
	}
	return a, nil
}

// describe adds the soft state of a session.
func (ls *leaderState) describe(s *cfs.SessionInfo) {
	if s.Key == "" {
		s.Key, _ = ls.keys.Get(s.ID)
	}
	s.SilentMS = uint64(ls.sessions.silence(s.ID).Milliseconds())
	ls.leases.mu.Lock()
	defer ls.leases.mu.Unlock()
	held, open := ls.leases.t.Counts(s.ID)
	s.Leases, s.Opens = uint64(held), uint64(open)
}

// expireSession executes wire.VerbSessionExpire.
func (n *Node) expireSession(ctx context.Context, id cfs.SessionID) (string, error) {
	if id == 0 {
		return "", cfs.Errorf("", cfs.Invalid, "invalid session ID 0")
	}
	a, err := n.query(ctx, &cfs.Query{Kind: cfs.QuerySessions, Session: id - 1, Limit: 1})
	if err != nil {
		return "", err
	}
	if len(a.Sessions) == 0 || a.Sessions[0].ID != id {
		return "", cfs.Errorf("", cfs.NotFound, "session %d does not exist", id)
	}
	ls := n.leading.Load()
	if ls == nil {
		return "", n.notLeader("session expire")
	}
	if err := ls.fenceSession(ctx, id); err != nil {
		return "", err
	}
	ls.commitUseGaps(ctx)
	if err := control.CommitAs(ctx, n.raftLog, "session expire", cfs.Op{Kind: cfs.OpExpireSession, Sess: id}); err != nil {
		return "", err
	}
	return fmt.Sprintf("session %d (%q) has ended", id, a.Sessions[0].Name), nil
}

// fenceSession rejects a session's heartbeats, and waits until its client has stopped using its
// leases and buffering writes. If ctx ends first, the session times out later.
func (ls *leaderState) fenceSession(ctx context.Context, id cfs.SessionID) error {
	var wait time.Duration
	if ls.sessions.fence(id) {
		wait = max(ls.cfg.LeaseTime, min(ls.cfg.SessionTimeout, defaultSessionTimeout)/5*4) - ls.sessions.silence(id)
	}
	timer := time.NewTimer(wait)
	defer timer.Stop()
	select {
	case <-timer.C:
		return nil
	case <-ctx.Done():
		return cfs.E("session expire", cfs.ContextKind(ctx.Err()), ctx.Err())
	case <-ls.ended:
		return ls.host.NotLeader("session expire")
	}
}
