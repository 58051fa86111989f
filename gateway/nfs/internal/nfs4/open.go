package nfs4

import (
	"cmp"
	"context"
	"errors"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/gateway/internal/contact"
	"github.com/claudefs/claudefs/gateway/nfs/internal/export"
	"github.com/claudefs/claudefs/gateway/nfs/internal/nfs4/proto"
	"github.com/claudefs/claudefs/gateway/nfs/internal/nfs4/state"
	"github.com/claudefs/claudefs/gateway/nfs/internal/nfsstat"
	"github.com/claudefs/claudefs/perm"
	"github.com/claudefs/claudefs/vfs"
)

// The bits of a share access that concern delegations.
const (
	wantMask         = 0xff00
	wantSignals      = 0x30000
	wantNoDelegation = 0x0400
	wantCancel       = 0x0500
)

// The result flags of OPEN.
const (
	openPosixLocks = 0x04
	openNotifyLock = 0x20
)

// The delegation types of OPEN, and the reasons for granting none.
const (
	delegationNone     = 0
	delegationNoneWhy  = 3
	whyNotWanted       = 0
	whyNotSupported    = 3
	whyWantWasCanceled = 7
)

// openArgs are the arguments of OPEN.
type openArgs struct {
	state.OpenRequest
	want     uint32 // the delegation
	create   bool
	how      uint32
	verifier uint64
	attrs    attrChange
	claim    uint32
	name     string
}

func (a *openArgs) exclusive() bool { return a.create && a.how >= proto.CreateExclusive }

// opened is the file that an OPEN has found or created.
type opened struct {
	cfs.Attr
	dirBefore preOp
	dirAfter  cfs.Attr
	created   bool // by this request
	own       bool // The client has created or opened it before, whatever its mode is now.
}

func (c *compound) readOpenArgs() (a openArgs, st nfsstat.Status) {
	r := c.args
	r.Uint32() // the sequence number of NFSv4.0
	access := r.Uint32()
	a.Access, a.want, a.Deny = proto.Share(access&^(wantMask|wantSignals)), access&wantMask, proto.Share(r.Uint32())
	r.Uint64() // The session determines the client.
	a.Owner = r.Opaque(proto.MaxOpaque)
	if a.create = r.Bool(); a.create {
		if a.how = r.Uint32(); a.how > proto.CreateExclusive41 {
			r.Fail()
		}
		if a.exclusive() {
			a.verifier = r.Uint64()
		}
		if a.how != proto.CreateExclusive {
			a.attrs, st = c.readAttrChange()
		}
	}
	var claimStatus nfsstat.Status
	switch a.claim = r.Uint32(); {
	case a.claim == proto.ClaimNull:
		a.name, claimStatus = c.readName()
	case a.claim == proto.ClaimPrevious:
		r.Uint32() // the type of the client's delegation
	case a.claim > proto.ClaimLast:
		r.Fail()
	case a.claim != proto.ClaimFH:
		claimStatus = nfsstat.ErrNotSupp
	}
	if a.Access == 0 || a.Access > proto.ShareBoth || a.Deny > proto.ShareBoth || a.want > wantCancel ||
		a.create && a.claim != proto.ClaimNull || a.exclusive() && !a.attrs.set.Without(c.attrs.exclusive).Empty() {
		st = cmp.Or(st, nfsstat.ErrInval)
	}
	return a, cmp.Or(c.decoded(), claimStatus, st)
}

func (c *compound) open(ctx context.Context) nfsstat.Status {
	a, st := c.readOpenArgs()
	reclaim := a.claim == proto.ClaimPrevious
	if st == nfsstat.OK {
		st = c.table.AdmitOpen(c.client, a.Deny, reclaim)
	}
	if st != nfsstat.OK {
		return st
	}
	// Without its record a client merely cannot reclaim, but a deny mode would lapse unnoticed.
	if err := c.records.sync(ctx, c.table); nfsstat.Of(err) == nfsstat.ErrDelay {
		return c.status(err)
	} else if err != nil && a.Deny != 0 {
		return nfsstat.ErrServerFault
	}
	f, st := c.findOrCreate(ctx, &a)
	if st = cmp.Or(st, checkRegular(&f.Attr)); st != nfsstat.OK {
		return st
	}
	a.Ino = f.Ino
	c.current = c.reach(c.current.Export, f.Ino, f.Mode)
	var set proto.Bitmap
	if f.created || a.exclusive() {
		set = a.attrs.appliedTo(&f.Attr)
	}
	if !f.created {
		st = c.prepareExisting(ctx, &a, f.own, &set)
	}
	var id proto.StateID
	if st == nfsstat.OK {
		id, st = c.addOpen(ctx, &a, f.created)
	}
	if st == nfsstat.ErrShareDenied && reclaim {
		return nfsstat.ErrReclaimConflict
	}
	c.writeStateID(id)
	c.writeChangeInfo(&f.dirBefore, &f.dirAfter)
	c.writeOpenResults(&a, set)
	return st
}

// addOpen keeps the current file, and adds the open to the table.
func (c *compound) addOpen(ctx context.Context, a *openArgs, created bool) (id proto.StateID, st nfsstat.Status) {
	if created { // A repeated request would find the name taken.
		ctx = contact.Detach(ctx)
	}
	var err error
	switch a.Release, err = c.cfg.Client.Keep(ctx, a.Ino); {
	case err == nil:
	case created: // Another client has removed the file already, so its handle is stale.
	case a.claim == proto.ClaimNull && errors.Is(err, cfs.Stale): // The name may have a new file.
		return id, nfsstat.ErrDelay
	default:
		return id, c.status(err)
	}
	return c.table.Open(c.client, a.OpenRequest)
}

func (c *compound) writeOpenResults(a *openArgs, set proto.Bitmap) {
	w, flags := c.res, uint32(openPosixLocks)
	if c.session.Back.Up() {
		flags |= openNotifyLock
	}
	w.Uint32(flags)
	if a.exclusive() { // This tells the client to replace the verifier with real times.
		set.Add(proto.AttrTimeAccess)
		set.Add(proto.AttrTimeModify)
	}
	set.Write(w)
	if a.want == 0 {
		w.Uint32(delegationNone)
		return
	}
	switch w.Uint32(delegationNoneWhy); a.want {
	case wantNoDelegation:
		w.Uint32(whyNotWanted)
	case wantCancel:
		w.Uint32(whyWantWasCanceled)
	default:
		w.Uint32(whyNotSupported)
	}
}

// findOrCreate returns the file that an OPEN names.
func (c *compound) findOrCreate(ctx context.Context, a *openArgs) (f opened, st nfsstat.Status) {
	if a.claim != proto.ClaimNull {
		f.own = a.claim == proto.ClaimPrevious
		f.Attr, st = c.attrOf(ctx, &c.current)
		return f, st
	}
	if c.current.pseudo != nil {
		if _, st = c.child(ctx, a.name); st == nfsstat.ErrNoEnt && a.create {
			st = nfsstat.ErrROFS
		}
		return f, cmp.Or(st, nfsstat.ErrIsDir)
	}
	if f.dirBefore, st = c.dirPreOp(ctx, &c.current); st != nfsstat.OK {
		return f, st
	}
	f.dirAfter = f.dirBefore.Attr
	if a.create {
		err := c.createFile(ctx, a, &f)
		if !errors.Is(err, cfs.Exists) || a.how != proto.CreateUnchecked {
			return f, c.status(err)
		}
	}
	var err error
	f.Attr, err = c.current.FS.Lookup(ctx, c.cred(), c.current.Ino, a.name)
	if a.create && errors.Is(err, cfs.NotFound) { // Another client has removed it in between.
		return f, nfsstat.ErrDelay
	}
	return f, c.status(err)
}

func (c *compound) createFile(ctx context.Context, a *openArgs, f *opened) (err error) {
	var r vfs.Result
	if a.exclusive() {
		r, f.created, err = c.current.CreateExclusive(ctx, c.cred(), a.name, a.attrs.Change, a.verifier)
	} else {
		r, err = c.current.Create(ctx, c.cred(), a.name, export.Node{Type: cfs.ModeRegular, Change: a.attrs.Change})
		f.created = err == nil
	}
	if f.Attr, f.own = r.Attr, err == nil; f.created {
		f.dirAfter = r.Dir
	}
	return err
}

// prepareExisting checks that the caller may open the current file, and truncates it if asked to.
func (c *compound) prepareExisting(ctx context.Context, a *openArgs, own bool, set *proto.Bitmap) nfsstat.Status {
	truncate := a.create && !a.exclusive() && a.attrs.Mask&cfs.SetSize != 0 && a.attrs.To.Size == 0
	needed := a.OpenRequest
	if truncate {
		needed.Access |= proto.ShareWrite
	}
	st := cmp.Or(c.mayOpen(ctx, needed.Access, own), c.table.CheckOpen(c.client, needed))
	if st == nfsstat.OK && (truncate || a.Deny != 0) {
		st = c.recallLayouts(ctx)
	}
	if st != nfsstat.OK || !truncate {
		return st
	}
	set.Add(proto.AttrSize)
	return c.status(c.current.FS.Truncate(ctx, c.cred(), c.current.Ino, 0))
}

// mayOpen checks the caller's permission to open the current file. With own, the rules of stateless
// I/O apply, which admit the file's owner whatever the mode is.
func (c *compound) mayOpen(ctx context.Context, access proto.Share, own bool) (st nfsstat.Status) {
	fs, ino := c.current.FS, c.current.Ino
	if access&proto.ShareWrite != 0 {
		if st = c.permitted(ctx, perm.Write); st == nfsstat.ErrAccess && own {
			_, _, err := fs.WriteAt(ctx, c.cred(), ino, nil, 0)
			st = c.status(err)
		}
	}
	if st != nfsstat.OK || access&proto.ShareRead == 0 {
		return st
	}
	switch st = c.permitted(ctx, perm.Read); {
	case st != nfsstat.ErrAccess:
		return st
	case own:
		_, err := fs.ReadAt(ctx, c.cred(), ino, nil, 0)
		return c.status(err)
	case access == proto.ShareRead: // A client must read a program in order to run it.
		return c.permitted(ctx, perm.Exec)
	}
	return st
}

// stateFile checks the arguments read so far, and that the current file can have state.
func (c *compound) stateFile() nfsstat.Status {
	if c.current.pseudo != nil {
		return cmp.Or(c.decoded(), nfsstat.ErrBadStateID)
	}
	return c.decoded()
}

func (c *compound) openDowngrade(context.Context) nfsstat.Status {
	id := c.readStateID()
	c.args.Uint32() // the sequence number of NFSv4.0
	access, deny := proto.Share(c.args.Uint32()&^(wantMask|wantSignals)), proto.Share(c.args.Uint32())
	if st := c.stateFile(); st != nfsstat.OK {
		return st
	}
	id, st := c.table.Downgrade(c.client, c.current.Ino, id, access, deny)
	c.writeStateID(id)
	return st
}

func (c *compound) close(ctx context.Context) nfsstat.Status {
	c.args.Uint32() // the sequence number of NFSv4.0
	id := c.readStateID()
	if st := c.stateFile(); st != nfsstat.OK {
		return st
	}
	locks, st := c.table.Close(c.client, c.current.Ino, id)
	c.release(ctx, locks)
	c.writeStateID(proto.InvalidStateID())
	return st
}
