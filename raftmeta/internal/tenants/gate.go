package tenants

import (
	"context"
	"errors"
	"slices"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/ticket"
	"github.com/claudefs/claudefs/raftmeta/fsm"
	"github.com/claudefs/claudefs/raftmeta/internal/control"
	"github.com/claudefs/claudefs/wire/wirepb"
)

// maxAttempts bounds how often a query with mixed rows is executed. Its client then sends it again.
const maxAttempts = 8

// Gate confines requests to one version of a grant.
type Gate struct {
	log     control.Log
	mixed   mixedReader
	grant   cfs.Grant
	tickets ticket.Issuer

	volumes     *versioned[*fsm.VolumeTree] // shared by the gates of one version of the rules
	confinement versioned[*cfs.Confinement]
}

// inScope calls fn with the scope of a grant in the current state.
func inScope(log control.Log, g *cfs.Grant, fn func(*fsm.Scope)) error {
	return log.View(func(r fsm.Reader) error {
		scope := fsm.NewScope(r, g)
		fn(scope)
		return scope.Err()
	})
}

// Describe sets the Confinement of a map.
func (g *Gate) Describe(m *cfs.Map) (err error) {
	version := m.Volumes.Version
	m.Confinement, err = g.confinement.get(version, func() (*cfs.Confinement, error) {
		ancestors, err := control.Read(g.log, func(r fsm.Reader) ([]cfs.AncestorPermissions, error) { return fsm.ReadAncestors(r, &g.grant) })
		if err != nil {
			return nil, err
		}
		c := &cfs.Confinement{Grant: g.grant, Ancestors: ancestors}
		c.Grant.Ancestors = nil
		if !slices.ContainsFunc(g.grant.Volumes, func(v cfs.GrantVolume) bool { return v.Mode != cfs.GrantReadWrite }) {
			return c, nil
		}
		tree, err := g.volumes.get(version, func() (*fsm.VolumeTree, error) { return control.Read(g.log, fsm.ReadVolumeTree) })
		if err != nil {
			return nil, err
		}
		c.ReadOnly = tree.ReadOnly(&g.grant)
		return c, nil
	})
	return err
}

// Query confines q, executes it, and adds tickets to the answer.
func (g *Gate) Query(ctx context.Context, q *cfs.Query, execute func(context.Context, *cfs.Query) (*cfs.Answer, error)) (*cfs.Answer, error) {
	// A stale state would hide inodes that exist.
	if err := g.log.Confirm(ctx, "query"); err != nil {
		return nil, err
	}
	if err := inScope(g.log, &g.grant, func(s *fsm.Scope) { s.ConfineQuery(q) }); err != nil {
		return nil, err
	}
	for range maxAttempts {
		a, err := execute(ctx, q)
		if err != nil || len(a.Extents)+len(a.Ahead)+len(a.Inodes)+len(a.Snapshots) == 0 && !q.Dir.IsSnapshotsDir() {
			return a, err
		}
		var mixed []cfs.MixedRow
		if err := inScope(g.log, &g.grant, func(s *fsm.Scope) { mixed = filter(s, q, a) }); err != nil {
			return nil, err
		}
		if len(mixed) > 0 {
			if g.mixed.canIsolate() {
				g.mixed.isolate(ctx, mixed)
				continue
			}
			if err := g.mixed.relay(ctx, a, q.Off, mixed); errors.Is(err, cfs.Stale) {
				continue
			} else if err != nil {
				return nil, err
			}
		}
		g.addTickets(a.Extents)
		for i := range a.Ahead {
			g.addTickets(a.Ahead[i].Extents)
		}
		return a, nil
	}
	return nil, cfs.Errorf("query", cfs.Overloaded, "the file's data is still being separated from that of other volumes")
}

// filter removes from an answer what is outside the scope, and returns its mixed rows.
func filter(s *fsm.Scope, q *cfs.Query, a *cfs.Answer) []cfs.MixedRow {
	a.Ahead = slices.DeleteFunc(a.Ahead, func(o cfs.Opened) bool {
		mixed, visible := s.MixedRows(o.Attr.Ino, o.Extents)
		return len(mixed) > 0 || !visible
	})
	for i := range a.Inodes {
		a.Inodes[i].Links = slices.DeleteFunc(a.Inodes[i].Links, func(l cfs.Link) bool { return s.Mode(l.Dir) == cfs.GrantNone })
	}
	for i := range a.Snapshots {
		a.Snapshots[i].Path, a.Snapshots[i].HeldBytes = "", 0
	}
	if q.Dir.IsSnapshotsDir() && a.Attr.Ino != 0 && s.Mode(a.Attr.Ino) == cfs.GrantNone {
		*a = cfs.Answer{Kind: cfs.Access} // The directory was outside the grant in that snapshot.
	}
	if len(a.Extents) == 0 {
		return nil
	}
	mixed, visible := s.MixedRows(q.Ino, a.Extents)
	if !visible {
		*a = cfs.Answer{Kind: cfs.Stale}
	}
	return mixed
}

func (g *Gate) addTickets(xs []cfs.Extent) {
	for i := range xs {
		if xs[i].Kind == cfs.ExtentStripe {
			xs[i].Ticket = g.tickets.Issue(xs[i].Stripe)
		}
	}
}

// Command confines c and removes its tickets. It returns a reply if c must not be proposed, and
// reports whether it has changed c.
func (g *Gate) Command(c *cfs.Command) (refusal *cfs.Reply, changed bool, err error) {
	err = inScope(g.log, &g.grant, func(s *fsm.Scope) {
		for i := range c.Ops {
			op := &c.Ops[i]
			named := [...]cfs.Ino{op.Ino, op.Dir, op.NewDir}
			k := s.ConfineOp(op, c.Session)
			changed = changed || named != [...]cfs.Ino{op.Ino, op.Dir, op.NewDir}
			for j := range op.Extents {
				x := &op.Extents[j]
				if x.Kind == cfs.ExtentStripe && x.Stripe.Session != c.Session && !g.tickets.Valid(x.Stripe, x.Ticket[:]) {
					k = cfs.BelowFloor // As for a freed stripe, the client fetches the extents again.
				}
				changed, x.Ticket = changed || x.Ticket != cfs.Ticket{}, cfs.Ticket{}
			}
			if k != cfs.KindOK {
				refusal = &cfs.Reply{Kind: k, Failed: uint16(i)}
				return
			}
		}
	})
	return refusal, changed, err
}

// Heartbeat confines the open files that a session reports.
func (g *Gate) Heartbeat(m *wirepb.Heartbeat) error {
	snapshots := g.confineUse(m.Use)
	if len(m.Opens)+len(m.MappedFiles)+len(snapshots) == 0 {
		return nil
	}
	return inScope(g.log, &g.grant, func(s *fsm.Scope) {
		for _, i := range snapshots {
			if s.Mode(i) != cfs.GrantNone {
				m.Use.Roots = append(m.Use.Roots, uint64(i))
			}
		}
		m.MappedFiles = slices.DeleteFunc(m.MappedFiles, func(f *wirepb.MappedFile) bool { return s.Mode(cfs.Ino(f.Ino)) <= cfs.GrantReadOnly })
		var written, read []uint64
		for n, i := range m.Opens {
			switch mode := s.Mode(cfs.Ino(i)); {
			case mode > cfs.GrantReadOnly && n < int(m.Written):
				written = append(written, i)
			case mode != cfs.GrantNone:
				read = append(read, i)
			}
		}
		m.Opens, m.Written = append(written, read...), uint32(len(written))
	})
}

// confineUse replaces the live directories in a report with the grant's volumes, so that a client
// can hold up no other team's purge. It removes the directories in snapshots, and returns them.
func (g *Gate) confineUse(r *wirepb.UseReport) (snapshots []cfs.Ino) {
	roots := r.GetRoots()
	if len(roots) == 0 {
		return nil
	}
	for _, root := range roots {
		if cfs.Ino(root).IsSnapshot() {
			snapshots = append(snapshots, cfs.Ino(root))
		}
	}
	if r.Roots = nil; len(snapshots) == len(roots) {
		return snapshots
	}
	for _, v := range g.grant.Volumes {
		if v.Mode > cfs.GrantReadOnly || g.log.Map().Level >= cfs.LevelSafeguards {
			r.Roots = append(r.Roots, uint64(v.Root))
		} else { // The state machine ignores the client's access times there.
			r.ReadOnly = append(r.ReadOnly, uint64(v.Root))
		}
	}
	return snapshots
}

// WaitLock confines a wait for a lock.
func (g *Gate) WaitLock(m *wirepb.WaitLock) error {
	return inScope(g.log, &g.grant, func(s *fsm.Scope) { m.Ino = uint64(s.Confine(cfs.Ino(m.Ino), cfs.GrantReadOnly)) })
}
