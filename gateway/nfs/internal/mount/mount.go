// Package mount serves version 3 of the MOUNT protocol (RFC 1813, appendix I), which gives an NFSv3
// client the handle of an export or of a directory in it.
//
//	rpcServer.Register(mount.Program, mount.Version, mount.New(exports, observer))
package mount

import (
	"cmp"
	"context"
	"maps"
	"net/netip"
	"path"
	"slices"
	"sync"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/gateway/internal/contact"
	"github.com/claudefs/claudefs/gateway/nfs/internal/export"
	"github.com/claudefs/claudefs/gateway/nfs/internal/nfsstat"
	"github.com/claudefs/claudefs/gateway/nfs/internal/observe"
	"github.com/claudefs/claudefs/gateway/nfs/internal/rpc"
)

// The RPC program.
const (
	Program = 100005
	Version = 3
)

const (
	procNull = iota
	procMnt
	procDump
	procUmnt
	procUmntAll
	procExport
)

const (
	maxPath = 1024
	// maxMounts bounds the list of mounts, so that it fits in a reply. The list only informs
	// showmount(8), and a mount that it has no room for succeeds all the same.
	maxMounts = 900
	// maxHostBytes is the encoded size of the longest address or prefix, with a list's flag.
	maxHostBytes = 72
)

// statusOf returns the status for an error. MOUNT has only a few of those of NFS.
func statusOf(err error) nfsstat.Status {
	switch st := nfsstat.Of(err); st {
	case nfsstat.OK, nfsstat.ErrNoEnt, nfsstat.ErrAccess, nfsstat.ErrNotDir, nfsstat.ErrInval, nfsstat.ErrNameTooLong:
		return st
	case nfsstat.ErrStale:
		return nfsstat.ErrNoEnt
	}
	return nfsstat.ErrIO
}

type mounted struct {
	client netip.Addr
	path   string
}

// Server is the rpc.Handler of the MOUNT protocol.
type Server struct {
	exports  *export.Registry
	protocol *observe.Protocol

	mu     sync.Mutex
	mounts map[mounted]struct{}
}

// New returns a Server.
func New(exports *export.Registry, o *observe.Observer) *Server {
	names := []string{"null", "mnt", "dump", "umnt", "umntall", "export"}
	return &Server{exports: exports, protocol: o.Protocol("mount", names), mounts: map[mounted]struct{}{}}
}

// ServeRPC implements rpc.Handler.
func (s *Server) ServeRPC(ctx context.Context, c *rpc.Call) (err error) {
	ctx = contact.Detach(ctx) // MOUNT has no status that asks for a retry.
	if !s.protocol.Has(c.Proc) {
		return rpc.ErrProcUnavail
	}
	m := mounted{client: c.From.Addr()}
	if c.Proc == procMnt || c.Proc == procUmnt {
		if m.path = path.Clean("/" + c.Args.String(maxPath)); c.Args.Err() != nil {
			return c.Args.Err()
		}
	}
	op := s.protocol.Begin(ctx, c.Proc)
	switch c.Proc {
	case procNull:
	case procMnt:
		if cause := s.mount(op, c, m); cause != nil {
			op.End(statusOf(cause).String(), cause)
			return nil
		}
	case procDump:
		err = s.dump(op, c)
	case procUmnt, procUmntAll:
		s.mu.Lock()
		maps.DeleteFunc(s.mounts, func(o mounted, _ struct{}) bool {
			return o == m || c.Proc == procUmntAll && o.client == m.client
		})
		s.mu.Unlock()
	case procExport:
		err = s.list(op, c)
	}
	op.End("", nil)
	return err
}

func (s *Server) mount(ctx context.Context, c *rpc.Call, m mounted) error {
	dir, err := s.resolve(ctx, c, m.path)
	if c.Reply.Uint32(uint32(statusOf(err))); err != nil {
		return err
	}
	c.Reply.Opaque(dir.AppendHandle(nil, dir.Ino))
	c.Reply.Uint32(1) // the number of flavors
	c.Reply.Uint32(rpc.AuthSys)
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(s.mounts) < maxMounts {
		s.mounts[m] = struct{}{}
	}
	return nil
}

// resolve returns the directory at a path. Below the export, the caller needs search permission.
func (s *Server) resolve(ctx context.Context, c *rpc.Call, p string) (export.Object, error) {
	e, rest := s.exports.Table().Match(p, c.From)
	if e == nil {
		s.protocol.Refused(c.From, s.exports.Table().ExplainRefusal(c.From))
		return export.Object{}, cfs.Access
	}
	a, err := e.FS.Resolve(ctx, e.Cred(c.Caller()), rest+"/", 0)
	return export.Object{Export: e, Ino: a.Ino}, err
}

// dump lists the mounts of the directories that the caller could mount.
func (s *Server) dump(ctx context.Context, c *rpc.Call) error {
	s.mu.Lock()
	mounts := slices.Collect(maps.Keys(s.mounts))
	s.mu.Unlock()
	slices.SortFunc(mounts, func(a, b mounted) int { return cmp.Or(a.client.Compare(b.client), cmp.Compare(a.path, b.path)) })
	size := 4
	for _, m := range mounts {
		size += maxHostBytes + 8 + len(m.path)
	}
	if err := c.Reserve(ctx, size); err != nil {
		return err
	}
	for _, m := range mounts {
		if e, _ := s.exports.Table().Match(m.path, c.From); e != nil {
			c.Reply.Bool(true)
			c.Reply.String(m.client.String())
			c.Reply.String(m.path)
		}
	}
	c.Reply.Bool(false)
	return nil
}

// list lists the exports that the caller may know of, with their clients.
func (s *Server) list(ctx context.Context, c *rpc.Call) error {
	size, exports := 4, s.exports.Table().VisibleTo(c.From.Addr(), c.To.Addr())
	for _, e := range exports {
		size += 16 + len(e.Path) + maxHostBytes*(1+len(e.Clients))
	}
	if err := c.Reserve(ctx, size); err != nil {
		return err
	}
	w := &c.Reply
	for _, e := range exports {
		w.Bool(true)
		w.String(e.Path)
		if len(e.Clients) == 0 { // An empty list would mean everyone.
			w.Bool(true)
			w.String("localhost")
		}
		for _, prefix := range e.Clients {
			w.Bool(true)
			w.String(prefix.String())
		}
		w.Bool(false)
	}
	w.Bool(false)
	return nil
}
