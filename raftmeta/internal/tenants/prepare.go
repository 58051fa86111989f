package tenants

import (
	"context"
	"math"
	"path"
	"slices"
	"strings"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/ctxtime"
	"github.com/claudefs/claudefs/internal/ops"
	"github.com/claudefs/claudefs/raftmeta/fsm"
	"github.com/claudefs/claudefs/raftmeta/internal/control"
	"github.com/claudefs/claudefs/raftmeta/internal/volumes"
)

const (
	// convertPoll is the interval between checks for the end of a conversion.
	convertPoll = 50 * time.Millisecond
	// isolateBatch is the number of mixed rows that are collected before they are isolated.
	isolateBatch = 1024
)

// prepare makes the directories of a grant fit for it, and fills in their volumes. It makes all
// checks before the first change. The grant already has the volumes in had.
func (s *Service) prepare(ctx context.Context, g *cfs.Grant, had []cfs.GrantVolume, withAncestors bool) (err error) {
	if err := checkPaths(g.Volumes); err != nil {
		return err
	}
	if withAncestors {
		if g.Ancestors, err = s.ancestorsOf(g.Volumes); err != nil {
			return err
		}
	}
	var added []*cfs.GrantVolume
	for i := range g.Volumes {
		v := &g.Volumes[i]
		if at := slices.IndexFunc(had, func(o cfs.GrantVolume) bool { return o.Root == v.Root && o.Mode != cfs.GrantNone }); at >= 0 {
			v.Volume = had[at].Volume
		} else if v.Volume = 0; v.Root != cfs.RootIno {
			added = append(added, v)
		}
	}
	isolate := func(ctx context.Context, v *cfs.GrantVolume) error { return s.isolateTree(ctx, g, v.Root) }
	for _, step := range []func(context.Context, *cfs.GrantVolume) error{s.syncOwners, s.checkLinks, s.convert, isolate} {
		for _, v := range added {
			if err := step(ctx, v); err != nil {
				return cfs.Errorf("", cfs.KindOf(err), "cannot grant %q: %w", v.Path, err)
			}
		}
	}
	return nil
}

func checkPaths(volumes []cfs.GrantVolume) error {
	if len(volumes) == 0 || len(volumes) > cfs.MaxGrantVolumes {
		return cfs.Errorf("", cfs.Invalid, "a grant needs 1 to %d paths, but has %d", cfs.MaxGrantVolumes, len(volumes))
	}
	for i, v := range volumes {
		if v.Path != path.Clean("/"+v.Path) || v.Mode != cfs.GrantReadOnly && v.Mode != cfs.GrantReadWrite {
			return cfs.Errorf("", cfs.BadRequest, "invalid path %q or mode %d", v.Path, v.Mode)
		}
		for j, outer := range volumes {
			switch {
			case i == j:
			case outer.Root == v.Root:
				return cfs.Errorf("", cfs.Invalid, "%q is given twice", v.Path)
			case outer.Mode > v.Mode && strings.HasPrefix(v.Path, strings.TrimSuffix(outer.Path, "/")+"/"):
				return cfs.Errorf("", cfs.Invalid, "%q cannot be read-only within the writable %q", v.Path, outer.Path)
			}
		}
	}
	return nil
}

// walk calls visit for a directory and all inodes below it. It recalls no lease, and may miss what
// moves meanwhile.
func (s *Service) walk(ctx context.Context, root cfs.Ino, visit func(*cfs.Attr) error) error {
	for pages := []cfs.Query{{Dir: root}}; len(pages) > 0; {
		q := pages[len(pages)-1]
		q.Kind, q.WithAttrs, pages = cfs.QueryReadDir, true, pages[:len(pages)-1]
		a, err := s.read(ctx, &q)
		if err == nil && a.Kind == cfs.KindOK && q.Name == "" {
			err = visit(&a.Attr)
		}
		for i := 0; err == nil && i < len(a.Entries); i++ {
			if q.Name = a.Entries[i].Name; a.Entries[i].Attr.IsDir() {
				pages = append(pages, cfs.Query{Dir: a.Entries[i].Ino})
			} else {
				err = visit(a.Entries[i].Attr)
			}
		}
		if err != nil {
			return err
		}
		if a.More {
			pages = append(pages, q)
		}
	}
	return nil
}

// read evaluates a query, unless ctx has ended. The answer about a deleted inode is empty.
func (s *Service) read(ctx context.Context, q *cfs.Query) (*cfs.Answer, error) {
	if ctx.Err() != nil {
		return nil, cfs.ContextError(ctx, "")
	}
	return control.Read(s.log, func(r fsm.Reader) (*cfs.Answer, error) { return fsm.Read(r, q) })
}

// syncOwners waits for the links that clients have buffered in a tree. Those need the exclusive
// leases of the file and the directory, so no other client is asked.
func (s *Service) syncOwners(ctx context.Context, v *cfs.GrantVolume) error {
	owners := map[cfs.SessionID]bool{}
	err := s.walk(ctx, v.Root, func(a *cfs.Attr) error {
		owners[a.Owner] = true
		return nil
	})
	if err != nil {
		return err
	}
	return s.cfg.SyncSessions(ctx, func(session *fsm.Session) bool { return owners[session.ID] })
}

// checkLinks refuses a tree that shares a file with the outside.
func (s *Service) checkLinks(ctx context.Context, v *cfs.GrantVolume) error {
	return s.walk(ctx, v.Root, func(a *cfs.Attr) error {
		if a.IsDir() || a.Nlink < 2 {
			return nil
		}
		outside, err := control.Read(s.log, func(r fsm.Reader) (string, error) { return fsm.LinkOutside(r, a.Ino, v.Root) })
		if err == nil && outside != "" {
			err = cfs.Errorf("", cfs.CrossDevice, "%q is a hard link to one of its files from outside: replace it with a copy", outside)
		}
		return err
	})
}

// convert makes a directory a volume if it is none, and waits until that is ready.
func (s *Service) convert(ctx context.Context, v *cfs.GrantVolume) error {
	for ; ; ctxtime.Sleep(ctx, convertPoll) {
		if err := s.log.Confirm(ctx, "admin"); err != nil {
			return err
		}
		switch a, err := s.read(ctx, &cfs.Query{Kind: cfs.QueryOwnerQuotas, Ino: v.Root, Limit: 1}); {
		case err != nil:
			return err
		case a.Kind != cfs.KindOK:
			return cfs.E("", a.Kind, nil)
		case a.Volumes[0].State != cfs.VolumeReady:
			continue
		case a.Volumes[0].Root == v.Root:
			v.Volume = a.Volumes[0].ID
			return nil
		}
		create := ops.SetVolume{Root: v.Root, Create: true}
		if s.log.Map().Level >= cfs.LevelPolicies {
			create.Flags = cfs.VolumeInherits
		}
		switch reply, err := s.log.Propose(ctx, create.Op()); {
		case err != nil:
			return err
		case reply.Kind != cfs.KindOK && reply.Kind != cfs.Busy && reply.Kind != cfs.Exists:
			return volumes.ExplainRejection(cfs.OpSetVolume, reply.Kind)
		}
	}
}

// isolateTree isolates the mixed rows of a tree, and then those of its snapshots.
func (s *Service) isolateTree(ctx context.Context, g *cfs.Grant, root cfs.Ino) error {
	var mixed []cfs.MixedRow
	var snapshots []cfs.Ino
	err := s.walk(ctx, root, func(attr *cfs.Attr) error {
		q := &cfs.Query{Kind: cfs.QueryExtents, Ino: attr.Ino, End: math.MaxUint64}
		if attr.IsDir() {
			q.Kind, q.Dir = cfs.QuerySnapshots, attr.Ino
		}
		for more := attr.Blocks > 0 || attr.HasSnapshots && !root.IsSnapshot(); more; {
			a, err := s.read(ctx, q)
			if err != nil {
				return err
			}
			for _, snapshot := range a.Snapshots {
				if q.Name = snapshot.Name; snapshot.HeldBytes > 0 {
					snapshots = append(snapshots, snapshot.Root)
				}
			}
			if more = a.More; len(a.Extents) == 0 {
				continue
			}
			q.Off = a.Extents[len(a.Extents)-1].End()
			err = inScope(s.log, g, func(scope *fsm.Scope) {
				rows, _ := scope.MixedRows(attr.Ino, a.Extents)
				mixed = append(mixed, rows...)
			})
			if err == nil && len(mixed) >= isolateBatch {
				mixed, err = nil, s.cfg.Isolate(ctx, mixed)
			}
			if err != nil {
				return err
			}
		}
		return nil
	})
	if err == nil && len(mixed) > 0 {
		err = s.cfg.Isolate(ctx, mixed)
	}
	for i := 0; err == nil && i < len(snapshots); i++ {
		err = s.isolateTree(ctx, g, snapshots[i])
	}
	return err
}
