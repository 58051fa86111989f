package treecopy

import (
	"cmp"
	"context"
	"errors"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client"
	"github.com/claudefs/claudefs/wire"
	"github.com/claudefs/claudefs/wire/wirepb"
)

const (
	// maxParallel bounds the files that are read at once.
	maxParallel = 32
	// stallTimeout is how long a query waits for a silent leader before it tries another server.
	stallTimeout = 2 * time.Second
)

// rawClient is the interface of client.Raw.
type rawClient interface {
	Submit(context.Context, []cfs.Op) (*cfs.Reply, error)
	Read(context.Context, []cfs.Extent, []byte) error
	Put(context.Context, []byte) (*client.Stripes, error)
}

// session is a job's access to the cluster. Its queries bypass the client's cache, which raw
// commands do not update.
type session struct {
	rawClient
	client *client.Client
	pool   *wire.Pool
	leader *wire.Leader
}

func openSession(ctx context.Context, cfg client.Config) (*session, error) {
	c, err := client.New(ctx, cfg)
	if err != nil {
		return nil, err
	}
	pool := wire.NewPool(wire.DialConfig{Hello: wire.Identity{ClusterID: c.ClusterID(), Name: cfg.Name}, TLS: c.TLS(), Network: cfg.Network}, 1)
	leader := wire.NewLeader(wire.LeaderConfig{Pool: pool, Servers: c.Servers, StallTimeout: stallTimeout, Relay: true})
	return &session{c.Raw(), c, pool, leader}, nil
}

func (s *session) close(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), cleanupTimeout)
	defer cancel()
	return cmp.Or(s.client.Close(ctx), s.pool.Close())
}

// query returns a rejection as an error.
func (s *session) query(ctx context.Context, q cfs.Query) (*cfs.Answer, error) {
	var reply wirepb.Answer
	if _, err := s.leader.Call(ctx, wire.OpQuery, wire.QueryToPB(&q), &reply); err != nil {
		return nil, err
	}
	a, err := wire.AnswerFromPB(&reply)
	switch {
	case err != nil || a.Kind == cfs.KindOK:
		return a, err
	case a.Kind == cfs.Stale && cmp.Or(q.Ino, q.Dir).IsSnapshot():
		return nil, cfs.Errorf("", cfs.Stale, "the snapshot has been deleted")
	}
	return nil, cfs.E(q.Kind.String(), a.Kind, nil)
}

// inode is an inode of either tree, as a directory lists it.
type inode struct {
	cfs.Attr
	name     string
	noXattrs bool // it is known to have no extended attributes and no digest
}

// stat returns an inode. Unlike cfs.QueryGetAttr, its query makes the holder of an exclusive lease
// commit, so that the generation covers all changes.
func (s *session) stat(ctx context.Context, ino cfs.Ino, name string) (*inode, error) {
	a, err := s.query(ctx, cfs.Query{Kind: cfs.QueryExtents, Ino: ino})
	if err != nil {
		return nil, err
	}
	return &inode{Attr: a.Attr, name: name}, nil
}

// list returns the entries that a cfs.QueryReadDir selects, and whether others follow.
func (s *session) list(ctx context.Context, q cfs.Query) (page []*inode, more bool, err error) {
	q.Kind, q.WithAttrs, q.RecallIdle = cfs.QueryReadDir, true, true
	a, err := s.query(ctx, q)
	if err != nil {
		return nil, false, err
	}
	page = make([]*inode, len(a.Entries))
	for i, e := range a.Entries {
		if e.Attr != nil {
			page[i] = &inode{*e.Attr, e.Name, e.NoXattrs}
		} else if page[i], err = s.stat(ctx, e.Ino, e.Name); err != nil {
			return nil, false, err
		}
	}
	return page, a.More, nil
}

// lookup returns an entry, or nil if it is missing or dir is nil. It never finds the virtual
// cfs.SnapshotsDirName.
func (s *session) lookup(ctx context.Context, dir *inode, name string) (*inode, error) {
	found, err := s.lookupAll(ctx, dir, []string{name})
	return found[name], err
}

// lookupAll is like lookup for up to cfs.MaxQueryNames names.
func (s *session) lookupAll(ctx context.Context, dir *inode, names []string) (map[string]*inode, error) {
	if dir == nil || len(names) == 0 {
		return nil, nil
	}
	page, _, err := s.list(ctx, cfs.Query{Dir: dir.Ino, Names: names})
	found := make(map[string]*inode, len(page))
	for _, n := range page {
		found[n.name] = n
	}
	return found, err
}

// details are the parts of an inode other than its attributes and extents.
type details struct {
	xattrs []cfs.Xattr // by name
	digest []byte      // it holds an S3 object's ETag and checksum
	target []byte      // of a symbolic link
}

func (s *session) details(ctx context.Context, n *inode) (d details, err error) {
	value := func(kind cfs.QueryKind, name string) ([]byte, error) {
		a, err := s.query(ctx, cfs.Query{Kind: kind, Ino: n.Ino, Name: name})
		if err != nil {
			return nil, err
		}
		return a.Value, nil
	}
	if n.Mode&cfs.ModeType == cfs.ModeSymlink {
		d.target, err = value(cfs.QueryReadlink, "")
	}
	if err != nil || n.noXattrs {
		return d, err
	}
	a, err := s.query(ctx, cfs.Query{Kind: cfs.QueryListXattr, Ino: n.Ino})
	if err != nil {
		return d, err
	}
	for _, name := range a.Names {
		if strings.HasPrefix(name, cfs.XattrFileBackup) {
			continue
		}
		v, err := value(cfs.QueryGetXattr, name)
		if err != nil {
			return d, err
		}
		d.xattrs = append(d.xattrs, cfs.Xattr{Name: name, Value: v})
	}
	if n.IsRegular() {
		if d.digest, err = value(cfs.QueryGetXattr, cfs.XattrDigest); errors.Is(err, cfs.NoAttr) {
			err = nil
		}
	}
	return d, err
}

// inParallel calls f for each item, and returns the first error.
func inParallel[T any](ctx context.Context, items []T, f func(context.Context, T) error) error {
	group, ctx := errgroup.WithContext(ctx)
	group.SetLimit(maxParallel)
	for _, item := range items {
		group.Go(func() error { return f(ctx, item) })
	}
	return group.Wait()
}
