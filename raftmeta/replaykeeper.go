package raftmeta

import (
	"context"
	"encoding/binary"
	"log/slog"

	"github.com/claudefs/claudefs/cfs"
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
			k.leases.mu.Lock()
			k.leases.t.SetAbsent(id, record.Absence != 0)
			k.leases.mu.Unlock()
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

// beat handles the heartbeat of a session that is not suspended, and returns its absence
// afterwards. It ends a session that must not replay.
func (k *replayKeeper) beat(ctx context.Context, m *wirepb.Heartbeat) (absence uint64, err error) {
	if n := len(m.Replay.GetClaims()); n > cfs.MaxClaimIDs {
		return 0, cfs.Errorf("heartbeat", cfs.BadRequest, "%d claims exceed the limit of %d", n, cfs.MaxClaimIDs)
	}
	id := cfs.SessionID(m.Session)
	replays, absence := k.state(id)
	op, fence := cfs.Op{Kind: cfs.OpReplay, Sess: id}, ""
	switch r := m.Replay; {
	case replays && !m.Replays:
		op.Flags, fence = uint32(cfs.ReplayDisable), "an older client has taken it over"
	case !replays && m.Replays && k.log.Map().Level >= cfs.LevelReplay && !k.sessions.isService(id):
		// The session is older than the level.
		op.Flags = uint32(cfs.ReplayEnable)
	case absence == 0 || r.GetAbsence() != absence:
		return absence, nil
	case r.Done:
		op.Flags, op.Index = uint32(cfs.ReplayEnd), absence
	default:
		op.Flags, op.Index, fence = uint32(cfs.ReplayAdmit), r.Heard, "another client has broken its claim on a name or a lock"
		for _, c := range r.Claims {
			op.Value = binary.LittleEndian.AppendUint64(op.Value, c)
		}
	}
	switch reply, err := k.log.Propose(ctx, op); {
	case err != nil:
		return 0, err
	case reply.Kind == cfs.Conflict && fence != "":
		return 0, k.expire(ctx, id, fence)
	case reply.Kind != cfs.KindOK && reply.Kind != cfs.Conflict: // The absence has just changed.
		return 0, cfs.Errorf("heartbeat", cfs.Unavailable, "replay of session %d: %v", id, reply.Kind)
	}
	_, absence = k.state(id)
	return absence, nil
}

// expire ends an absent session, whose client uses no lease. It returns the error for that client.
func (k *replayKeeper) expire(ctx context.Context, id cfs.SessionID, reason string) error {
	k.logger.Info("expiring session", "session", id, "reason", reason)
	if err := control.CommitAs(ctx, k.log, "heartbeat", cfs.Op{Kind: cfs.OpExpireSession, Sess: id}); err != nil {
		return err
	}
	return cfs.Errorf("heartbeat", cfs.NoSession, "session %d has expired, because %s", id, reason)
}
