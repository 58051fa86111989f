package nfs3

import (
	"context"
	"errors"
	"net/netip"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client"
	"github.com/claudefs/claudefs/gateway/internal/contact"
	"github.com/claudefs/claudefs/gateway/nfs/internal/export"
	"github.com/claudefs/claudefs/gateway/nfs/internal/nfsstat"
	"github.com/claudefs/claudefs/gateway/nfs/internal/observe"
	"github.com/claudefs/claudefs/gateway/nfs/internal/rpc"
	"github.com/claudefs/claudefs/internal/xdr"
	"github.com/claudefs/claudefs/perm"
)

// The RPC program.
const (
	Program = 100003
	Version = 3
)

// The procedures that a pNFS data server has, besides NULL.
const procRead, procWrite, procCommit = 6, 7, 21

// capabilityNeeds holds the permissions that those procedures need.
var capabilityNeeds = [...]uint32{procRead: perm.Read, procWrite: perm.Write, procCommit: 0}

// procedure describes an NFS procedure.
type procedure struct {
	name string
	run  func(*request) error
	// failure has a letter for each file handle whose attributes follow an error status: 'a' for
	// post_op_attr and 'w' for wcc_data.
	failure string
	replay  replayPolicy
}

// procedures is indexed by procedure number.
var procedures = [...]procedure{
	{"null", nil, "", repeatable},
	{"getattr", (*request).getAttr, "", repeatable},
	{"setattr", (*request).setAttr, "w", once},
	{"lookup", (*request).lookup, "a", repeatable},
	{"access", (*request).access, "a", repeatable},
	{"readlink", (*request).readlink, "a", repeatable},
	procRead:  {"read", (*request).read, "a", repeatable},
	procWrite: {"write", (*request).write, "w", oneAtATime},
	{"create", (*request).create, "w", once},
	{"mkdir", (*request).mkdir, "w", once},
	{"symlink", (*request).symlink, "w", once},
	{"mknod", (*request).mknod, "w", once},
	{"remove", (*request).remove, "w", once},
	{"rmdir", (*request).rmdir, "w", once},
	{"rename", (*request).rename, "ww", once},
	{"link", (*request).link, "aw", once},
	{"readdir", (*request).readDir, "a", repeatable},
	{"readdirplus", (*request).readDirPlus, "a", repeatable},
	{"fsstat", (*request).fsStat, "a", repeatable},
	{"fsinfo", (*request).fsInfo, "a", repeatable},
	{"pathconf", (*request).pathConf, "a", repeatable},
	procCommit: {"commit", (*request).commit, "w", repeatable},
}

// Operations returns the names of the procedures, by number, and then those of ACLProgram.
func Operations() []string { return append(namesOf(procedures[:]), namesOf(aclProcedures[:])...) }

func namesOf(table []procedure) []string {
	names := make([]string, len(table))
	for i, p := range table {
		names[i] = p.name
	}
	return names
}

// Config configures a Server.
type Config struct {
	Client   *client.Client // of the exports
	Exports  *export.Registry
	Observer *observe.Observer
	// Capability checks a handle of kind export.KindCapability. want is perm.Read for READ,
	// perm.Write for WRITE and 0 for COMMIT. It returns the file, and the credentials to pass to its
	// FS. If it is nil, such handles are invalid.
	Capability func(ctx context.Context, handle []byte, from netip.AddrPort, want uint32) (export.Object, cfs.Cred, error)
}

// Server is the rpc.Handler of NFS version 3.
type Server struct {
	cfg             Config
	nfs3, acl, pnfs *observe.Protocol
	replies         *replyCache
}

// New returns a Server.
func New(cfg Config) *Server {
	return &Server{
		cfg: cfg, replies: newReplyCache(maxCachedReplies),
		nfs3: cfg.Observer.Protocol("nfs3", namesOf(procedures[:])),
		acl:  cfg.Observer.Protocol("nfsacl", namesOf(aclProcedures[:])),
		pnfs: cfg.Observer.Protocol("pnfs", []string{procRead: "read", procWrite: "write", procCommit: "commit"}),
	}
}

// Replays returns the number of calls that were answered from the duplicate request cache.
func (s *Server) Replays() uint64 { return s.replies.hits.Load() }

// ServeRPC implements rpc.Handler.
func (s *Server) ServeRPC(ctx context.Context, c *rpc.Call) error {
	return s.serve(ctx, c, s.nfs3, procedures[:])
}

// serve answers a call of the program whose procedures are in table.
func (s *Server) serve(ctx context.Context, c *rpc.Call, protocol *observe.Protocol, table []procedure) error {
	switch {
	case !protocol.Has(c.Proc):
		return rpc.ErrProcUnavail
	case c.Proc == 0:
		protocol.Begin(ctx, 0).End("", nil)
		return nil
	}
	p := &table[c.Proc]
	if p.replay == repeatable {
		_, err := s.execute(ctx, c, protocol, p)
		return err
	}
	// The deadline of a WRITE starts later, because its data may have to cross a slow link.
	if p.replay == once {
		var cancel context.CancelFunc
		ctx, cancel = contact.WithDeadline(contact.Settle(ctx), time.Now())
		defer cancel()
	}
	// A retransmission needs a reply, however long its original takes.
	entry, err := s.replies.begin(contact.Detach(ctx), c)
	if entry == nil {
		return err
	}
	final, err := s.execute(ctx, c, protocol, p)
	s.replies.end(entry, c, final && p.replay == once)
	return err
}

// execute runs a procedure. It returns an error only if the call gets no NFS status. final reports
// whether the reply is worth caching, which one to a caller without a valid handle is not.
func (s *Server) execute(ctx context.Context, c *rpc.Call, protocol *observe.Protocol, p *procedure) (final bool, _ error) {
	r := &request{server: s, exports: s.cfg.Exports.Table(), call: c, args: &c.Args, reply: &c.Reply, protocol: protocol}
	if s.cfg.Capability != nil && s.pnfs.Has(c.Proc) && startsWithCapability(c.Args) {
		r.protocol = s.pnfs
	}
	r.ctx = r.protocol.Begin(ctx, c.Proc)
	r.reply.Uint32(uint32(nfsstat.OK))
	var err error
	if p.replay == once { // These are the changes of metadata.
		err = contact.Step(ctx, func(context.Context) error { return p.run(r) })
	} else if err = contact.Check(ctx); err == nil {
		err = p.run(r)
	}
	switch {
	case err == nil:
		r.ctx.End("", nil)
		return true, nil
	case c.Args.Err() != nil:
		r.ctx.End("garbage_args", nil)
		return false, c.Args.Err()
	}
	st := nfsstat.Of(err)
	if st == nfsstat.ErrDelay && r.protocol == s.pnfs && contact.Check(ctx) != nil {
		// The client would keep trying this data server. A stale handle sends it back to its metadata
		// server, which then avoids this one.
		st = nfsstat.ErrStale
	}
	r.putFailure(st, p.failure)
	r.ctx.End(st.String(), err)
	return r.objects[0].Export != nil && st != nfsstat.ErrDelay, nil
}

func startsWithCapability(args xdr.Reader) bool {
	handle := args.Opaque(export.MaxHandle)
	return len(handle) > 0 && export.Kind(handle[0]) == export.KindCapability
}

// request is a procedure in progress.
type request struct {
	server   *Server
	exports  *export.Table
	call     *rpc.Call
	args     *xdr.Reader
	reply    *xdr.Writer
	protocol *observe.Protocol
	ctx      *observe.Op

	// Set by resolve.
	cred    cfs.Cred
	objects [2]export.Object // in the order of the arguments
}

func (r *request) handle() []byte { return r.args.Opaque(export.MaxHandle) }

// resolve checks that the arguments were well-formed, and returns the object of the first handle.
func (r *request) resolve(handle []byte) (o export.Object, err error) {
	if err := r.args.Err(); err != nil {
		return o, err
	}
	if cfg := &r.server.cfg; r.protocol == r.server.pnfs {
		o, r.cred, err = cfg.Capability(r.ctx, handle, r.call.From, capabilityNeeds[r.call.Proc])
	} else if o, err = r.exports.Resolve(handle, r.call.From); err == nil {
		r.cred = o.Cred(r.call.Caller())
	}
	if err == nil {
		r.objects[0] = o
		r.ctx.Trace(o.Ino)
	}
	return o, err
}

// resolveAttr is like resolve, and also returns the object's attributes.
func (r *request) resolveAttr(handle []byte) (export.Object, cfs.Attr, error) {
	o, err := r.resolve(handle)
	if err != nil {
		return o, cfs.Attr{}, err
	}
	a, err := r.attr(o)
	return o, a, err
}

// preOp is the state of an inode before a change.
type preOp struct {
	attr cfs.Attr
	mark client.ChangeMark
}

// resolveForChange is like resolve, and also returns the object's state.
func (r *request) resolveForChange(handle []byte) (export.Object, preOp, error) {
	o, a, err := r.resolveAttr(handle)
	return o, preOp{a, r.server.cfg.Client.MarkChanges(&a)}, err
}

// resolveSecond is like resolveForChange, for a handle that must be in the export of the first.
func (r *request) resolveSecond(handle []byte) (export.Object, preOp, error) {
	o, err := r.exports.Resolve(handle, r.call.From)
	if err != nil {
		return o, preOp{}, err
	}
	if o.Export != r.objects[0].Export {
		return o, preOp{}, nfsstat.ErrXDev
	}
	r.objects[1] = o
	a, err := r.attr(o)
	return o, preOp{a, r.server.cfg.Client.MarkChanges(&a)}, err
}

// attr returns an object's attributes. They are zero if there is an error.
func (r *request) attr(o export.Object) (cfs.Attr, error) {
	a, err := o.FS.GetAttr(r.ctx, o.Ino)
	if errors.Is(err, cfs.NotFound) {
		err = nfsstat.ErrStale
	}
	return a, err
}

// putFailure replaces the results with an error status and its attributes.
func (r *request) putFailure(st nfsstat.Status, layout string) {
	r.reply.Truncate(rpc.ReplyHeaderBytes)
	r.reply.Uint32(uint32(st))
	for i, kind := range []byte(layout) {
		if kind == 'w' {
			r.reply.Bool(false)
		}
		var a cfs.Attr
		if o := r.objects[i]; o.Export != nil && st != nfsstat.ErrStale && st != nfsstat.ErrDelay {
			a, _ = r.attr(o) // The attributes are optional.
		}
		r.putPostOp(&a)
	}
}
