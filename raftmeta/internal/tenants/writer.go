package tenants

import (
	"context"
	"crypto/rand"
	"encoding/binary"
	"fmt"
	"slices"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/raftmeta/fsm"
	"github.com/claudefs/claudefs/raftmeta/internal/control"
)

// Clients get this long to commit before their grant is narrowed or removed.
const narrowGrace, removeGrace = 30 * time.Second, 2 * time.Second

// writer stores and removes grants. It lets their clients commit before they lose access.
type writer struct {
	*Service
	flags uint32 // of its operations
}

func newID() cfs.GrantID {
	var id [8]byte
	rand.Read(id[:]) // It never fails.
	return cfs.GrantID(binary.BigEndian.Uint64(id[:])>>1 | 1)
}

// Follow replaces a grant with one that was merged with the other site's. old is nil to create it,
// and next is nil to remove it. The error is of kind cfs.Conflict if the grant is no longer old.
func (s *Service) Follow(ctx context.Context, old, next *cfs.Grant) (err error) {
	switch w := (writer{s, cfs.GrantMerged}); {
	case next == nil:
		_, err = w.remove(ctx, new(*old))
	case old != nil:
		next.ID, next.Generation, next.ChangedNS = old.ID, old.Generation, old.ChangedNS
		_, err = w.replace(ctx, old, next)
	default:
		if next.ID, err = newID(), s.checkCA(); err == nil {
			err = w.store(ctx, next)
		}
	}
	return err
}

// replace stores a grant with other volumes. It returns a warning if clients have not committed.
func (s writer) replace(ctx context.Context, old, next *cfs.Grant) (warning string, _ error) {
	next.Volumes = slices.Concat(next.Volumes, lostEarlier(old.Volumes, next.Volumes))
	var lost []cfs.GrantVolume
	err := inScope(s.log, next, func(scope *fsm.Scope) {
		lost = slices.DeleteFunc(slices.Clone(old.Volumes), func(v cfs.GrantVolume) bool {
			mode, _ := scope.VolumeMode(v.Volume)
			return mode >= v.Mode
		})
	})
	if err == nil && len(lost) > 0 {
		warning, err = s.closeVolumes(ctx, next, lost, old.Ancestors, narrowGrace)
		next.Volumes, next.Generation = append(next.Volumes, atMost(lost, cfs.GrantNone)...), next.Generation+1
	}
	if err == nil {
		err = s.store(ctx, next)
	}
	if err == nil {
		s.sync(ctx, next.ID, removeGrace)
	}
	return warning, err
}

// lostEarlier returns the last volumes that a grant has lost and does not regain. Its clients may
// still have files open in them.
func lostEarlier(old, next []cfs.GrantVolume) []cfs.GrantVolume {
	lost := slices.DeleteFunc(slices.Clone(old), func(v cfs.GrantVolume) bool {
		return v.Mode != cfs.GrantNone || slices.ContainsFunc(next, func(o cfs.GrantVolume) bool { return o.Volume == v.Volume })
	})
	return lost[max(0, len(lost)-cfs.MaxGrantVolumes):]
}

// atMost returns copies of volumes that have no higher mode.
func atMost(volumes []cfs.GrantVolume, mode cfs.GrantMode) []cfs.GrantVolume {
	volumes = slices.Clone(volumes)
	for i := range volumes {
		volumes[i].Mode = min(volumes[i].Mode, mode)
	}
	return volumes
}

// closeVolumes stores g together with the volumes that it is about to lose, and lets its clients
// commit what they have accepted for those. It returns a warning if some have not.
func (s writer) closeVolumes(ctx context.Context, g *cfs.Grant, lost []cfs.GrantVolume, above []cfs.GrantAncestor, grace time.Duration) (string, error) {
	closing := *g
	closing.Volumes, closing.Ancestors = slices.Concat(g.Volumes, atMost(lost, cfs.GrantClosing)), withFormer(g.Ancestors, above)
	err := s.store(ctx, &closing)
	if g.ChangedNS = closing.ChangedNS; err == nil && !s.sync(ctx, g.ID, grace) {
		return fmt.Sprintf("; warning: some clients did not commit within %v, and keep those writes in their recovery directories", grace), nil
	}
	return "", err
}

// sync reports whether a grant's clients have committed and have fetched the map in time.
func (s writer) sync(ctx context.Context, id cfs.GrantID, grace time.Duration) bool {
	ctx, cancel := context.WithTimeout(ctx, grace)
	defer cancel()
	return s.cfg.SyncSessions(ctx, func(session *fsm.Session) bool { return session.Grant == id }) == nil
}

// store commits a grant, and updates its ChangedNS.
func (s writer) store(ctx context.Context, g *cfs.Grant) error {
	op := fsm.SetGrantOp(g)
	op.Flags = s.flags
	switch reply, err := s.log.Propose(ctx, op); {
	case err != nil:
		return err
	case reply.Kind == cfs.NoSpace:
		return cfs.Errorf("", cfs.TooBig, "the cluster has its limit of %d grants: remove one first", cfs.MaxGrants)
	case reply.Kind != cfs.KindOK:
		return cfs.Errorf("", reply.Kind, "another command has changed grant %q meanwhile: try again", g.Name)
	}
	stored, err := s.find(g.Name)
	if stored != nil && stored.Generation == g.Generation {
		g.ChangedNS = stored.ChangedNS
	}
	return err
}

func (s writer) remove(ctx context.Context, g *cfs.Grant) (string, error) {
	lost := g.Volumes
	g.Volumes = nil
	warning, _ := s.closeVolumes(ctx, g, lost, nil, removeGrace) // Nothing may prevent the removal.
	if err := control.CommitAs(ctx, s.log, "grant remove", cfs.Op{Kind: cfs.OpSetGrant, Index: uint64(g.ID), Flags: s.flags}); err != nil {
		return "", err
	}
	sessions, err := control.Read(s.log, fsm.Sessions)
	for _, session := range sessions {
		if session.Grant == g.ID && err == nil {
			_, err = s.log.Propose(ctx, cfs.Op{Kind: cfs.OpExpireSession, Sess: session.ID})
		}
	}
	if err != nil {
		warning += "; its sessions will time out"
	}
	return fmt.Sprintf("removed grant %s and its tokens%s", g.Name, warning), nil
}
