package raftmeta

import (
	"context"
	"log/slog"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/ops"
	"github.com/claudefs/claudefs/raftmeta/fsm"
	"github.com/claudefs/claudefs/raftmeta/internal/control"
	"github.com/claudefs/claudefs/wire/wirepb"
)

// replayKeeper takes the steps of absences (see cfs.ReplayStep) that heartbeats ask for, and keeps
// the leader's tables in line with their state.
type replayKeeper struct {
	log      control.Log
	logger   *slog.Logger
	sessions *sessionTable
	leases   *leases
}

// load reads the state of sessions. It runs in the Raft loop, so other clients stop waiting for a
// session only once its absence is committed.
func (k *replayKeeper) load(r fsm.Reader, ids ...cfs.SessionID) error {
	for _, id := range ids {
		record, replays, err := fsm.ReadReplay(r, id)
		if err != nil {
			return err
		}
		changed := k.sessions.update(id, func(s *liveness) bool {
			old := s.absence
			s.replays, s.absence = replays, record.Absence
			return s.absence != old
		})
		if changed {
			k.leases.setAbsent(id, record.Absence != 0)
		}
	}
	return nil
}

func (k *replayKeeper) state(id cfs.SessionID) (replays bool, absence uint64) {
	k.sessions.update(id, func(s *liveness) bool {
		replays, absence = s.replays, s.absence
		return true
	})
	return replays, absence
}

// beat handles the heartbeat of a session that is not suspended. It returns the absence afterwards,
// and the breaks that keep the session from being admitted. It ends a session that must not replay.
func (k *replayKeeper) beat(ctx context.Context, m *wirepb.Heartbeat) (absence uint64, breaks *wirepb.Breaks, err error) {
	if n := len(m.Replay.GetClaims()); n > cfs.MaxClaimIDs {
		return 0, nil, cfs.Errorf("heartbeat", cfs.BadRequest, "%d claims exceed the limit of %d", n, cfs.MaxClaimIDs)
	}
	id := cfs.SessionID(m.Session)
	replays, absence := k.state(id)
	switch r := m.Replay; {
	case replays && !m.Replays:
		var conflict bool
		conflict, err = k.step(ctx, id, cfs.ReplayDisable, 0, nil)
		if conflict {
			err = k.expire(ctx, id, "an older client has taken it over")
		}
	case !replays && m.Replays && k.log.Map().Level >= cfs.LevelReplay && !k.sessions.isService(id):
		_, err = k.step(ctx, id, cfs.ReplayEnable, 0, nil) // The session is older than the level.
	case absence == 0 || r.GetAbsence() != absence:
		return absence, nil, nil
	case r.Done:
		_, err = k.step(ctx, id, cfs.ReplayEnd, absence, nil)
	default:
		breaks, err = k.admit(ctx, id, r)
	}
	_, absence = k.state(id)
	return absence, breaks, err
}

// step commits a step, and reports whether it was refused as cfs.Conflict.
func (k *replayKeeper) step(ctx context.Context, id cfs.SessionID, step cfs.ReplayStep, index uint64, claims []uint64) (conflict bool, err error) {
	op := ops.Replay{Session: id, Step: step, LogIndex: index, Claims: ops.NewClaimList(claims)}.Op()
	reply, err := k.log.Propose(ctx, op)
	if err != nil {
		return false, err
	}
	if reply.Kind != cfs.KindOK && reply.Kind != cfs.Conflict { // The absence has just changed.
		return false, cfs.Errorf("heartbeat", cfs.Unavailable, "replay of session %d: %v", id, reply.Kind)
	}
	return reply.Kind == cfs.Conflict, nil
}

// admit admits a session, unless other sessions have broken its locks or claims. It then returns
// those if the client can fence their users, and otherwise ends the session.
func (k *replayKeeper) admit(ctx context.Context, id cfs.SessionID, r *wirepb.Replay) (*wirepb.Breaks, error) {
	const reason = "another client has broken its claim on a name or a lock"
	step, index := cfs.ReplayAdmit, max(r.Heard, r.Fenced)
	if r.Fenced > r.Absence {
		step, index = cfs.ReplayAdmitFenced, r.Fenced
	}
	if conflict, err := k.step(ctx, id, step, index, r.Claims); !conflict {
		return nil, err
	}
	if !r.Fences || k.log.Map().Level < cfs.LevelContainment {
		return nil, k.expire(ctx, id, reason)
	}
	// Only this request shows which broken leases were in use. The next one no longer lists them.
	if _, err := k.step(ctx, id, cfs.ReplayFence, r.Heard, r.Claims); err != nil {
		return nil, err
	}
	b, err := control.Read(k.log, func(v fsm.Reader) (fsm.Breaks, error) {
		return fsm.ReadBreaks(v, fsm.BreaksQuery{Session: id, Absence: r.Absence, Heard: r.Heard, Fenced: r.Fenced, Claims: r.Claims})
	})
	if cfs.KindOf(err) == cfs.TooBig {
		return nil, k.expire(ctx, id, reason)
	} else if err != nil {
		return nil, err
	}
	k.logger.Info("a returning session has lost locks or claims", "session", id, "count", len(b.Claims)+len(b.Users))
	breaks := &wirepb.Breaks{Index: b.Index, Claims: b.Claims}
	for _, u := range b.Users {
		breaks.Users = append(breaks.Users, uint32(u))
	}
	return breaks, nil
}

// expire ends an absent session, whose client uses no lease. It returns the error for that client.
func (k *replayKeeper) expire(ctx context.Context, id cfs.SessionID, reason string) error {
	k.logger.Info("expiring session", "session", id, "reason", reason)
	if err := control.CommitAs(ctx, k.log, "heartbeat", cfs.Op{Kind: cfs.OpExpireSession, Sess: id}); err != nil {
		return err
	}
	return cfs.Errorf("heartbeat", cfs.NoSession, "session %d has expired, because %s", id, reason)
}
