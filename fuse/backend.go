package fuse

import (
	"context"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client"
	"github.com/claudefs/claudefs/fuse/internal/passthrough"
	"github.com/claudefs/claudefs/internal/loss"
)

// namespace is what the front end asks about names. Credentials come without
// Enforce: the kernel has checked permissions (default_permissions).
type namespace interface {
	Lookup(ctx context.Context, dir cfs.Ino, name string) (cfs.Attr, error)
	Create(ctx context.Context, cred cfs.Cred, dir cfs.Ino, name string, mode, rdev uint32, target string, exclusive bool) (cfs.Attr, error)
	Link(ctx context.Context, cred cfs.Cred, ino, dir cfs.Ino, name string) (cfs.Attr, error)
	Unlink(ctx context.Context, cred cfs.Cred, dir cfs.Ino, name string) error
	Rmdir(ctx context.Context, cred cfs.Cred, dir cfs.Ino, name string) error
	Rename(ctx context.Context, cred cfs.Cred, dir cfs.Ino, name string, newDir cfs.Ino, newName string, flags uint32) error
	Readlink(ctx context.Context, ino cfs.Ino) (string, error)
}

// inodes is what it asks about an inode, and how it opens one. Open gets O_*
// flags without O_CREAT, O_EXCL and O_TRUNC, which are done apart; OpenNew opens
// what Create has just made, and asks nobody.
type inodes interface {
	GetAttr(ctx context.Context, ino cfs.Ino) (cfs.Attr, error)
	SetAttr(ctx context.Context, cred cfs.Cred, ino cfs.Ino, mask cfs.SetMask, attr cfs.Attr) (cfs.Attr, error)
	StatfsAt(ctx context.Context, ino cfs.Ino) (cfs.Statfs, error)
	Open(ctx context.Context, ino cfs.Ino, flags int) (file, error)
	OpenNew(a cfs.Attr, flags int) file
	OpenDir(ino cfs.Ino) directory
	// Fingerprint returns a value that changes with an open file's content, but not its attributes.
	Fingerprint(ctx context.Context, ino cfs.Ino) (uint64, error)
}

// syncer makes durable what was done here: to the names of a directory, or to a file, for who cannot tell anybody that it failed.
// WritesLost returns the cause of a loss of writes to a file that has been open since a time.
type syncer interface {
	WritesLost(ino cfs.Ino, since time.Time) error
	SyncDir(ctx context.Context, ino cfs.Ino) error
	Commit(ctx context.Context, ino cfs.Ino) error
	// SyncAll commits every file and directory.
	SyncAll(ctx context.Context) error
	// SpaceLow reports whether the cluster is nearly full.
	SpaceLow() bool
	// HasQuota reports whether a quota limits the inode, so that each write needs admission.
	HasQuota(ctx context.Context, ino cfs.Ino) bool
}

// leases is what the kernel may keep, of what this front end has asked for: an inode's attributes, and what is behind a name
// (0 for nothing). It may keep nothing where the time to live is 0. Shared: other clients have an inode open that is open
// here, and one of them all may write to it. AtHand: an inode that is open here once, of 1 to n bytes, can be read whole without asking anybody.
type leases interface {
	AtHand(ino cfs.Ino, n uint64) bool
	Shared(ino cfs.Ino) bool
	// SharedWithWriter reports whether another client may have the file open for writing.
	SharedWithWriter(ino cfs.Ino) bool
	// HasSetID is cheaper than GetAttr while other clients write to the file.
	HasSetID(ctx context.Context, ino cfs.Ino) (bool, error)
	LeasedAttr(ino cfs.Ino) (cfs.Attr, client.Lease)
	LeasedName(dir cfs.Ino, name string) (cfs.Ino, time.Duration)
}

// pageRights says when the kernel may cache a file's content.
type pageRights interface {
	// CachesPages reports whether a new handle should use the page cache.
	CachesPages(ino cfs.Ino) bool
	// LeasedPages reports whether the content is leased without the attributes.
	LeasedPages(ino cfs.Ino) bool
}

// xattrs is extended attributes. An absent one is cfs.NoAttr.
type xattrs interface {
	GetXattr(ctx context.Context, ino cfs.Ino, name string) ([]byte, error)
	SetXattr(ctx context.Context, cred cfs.Cred, ino cfs.Ino, name string, value []byte, flags uint32) error
	ListXattr(ctx context.Context, ino cfs.Ino) ([]string, error)
	RemoveXattr(ctx context.Context, cred cfs.Cred, ino cfs.Ino, name string) error
}

// tmpfiles makes files without a name and opens them (O_TMPFILE).
type tmpfiles interface {
	Tmpfile(ctx context.Context, cred cfs.Cred, dir cfs.Ino, mode uint32, exclusive bool, flags int) (file, cfs.Attr, error)
}

// file is one open file. Read is short only at the end; neither Read nor Write
// keeps p after it returns.
type file interface {
	passthrough.File
	Flush(ctx context.Context) error
	Sync(ctx context.Context) error
	Allocate(ctx context.Context, mode uint32, off, n uint64) error
	Seek(ctx context.Context, off uint64, whence int) (uint64, error)
	MayRead()
	OpenedBy(loss.Writer)
}

// bufferingFile is a file that keeps accepted writes in memory. They can be lost, so it must know
// who has made them.
type bufferingFile interface {
	WritingFor(loss.Writer) (done func())
	ReadBuffered(p []byte, off uint64) (read int, size uint64)
}

var _ bufferingFile = (*client.File)(nil)

// directory is a listing in cookie order; see client.DirStream.
type directory interface {
	Read(ctx context.Context, after uint64, withAttrs bool, yield func(e cfs.Dirent, cookie uint64) bool) error
	Rewind()
	Parent(ctx context.Context) (cfs.Ino, error)
}

// copier copies between open files, both of its own, without moving bytes through
// the kernel. It is short at the source's end, and where it fails after a part. mask is SetKillPriv
// where the copy takes set-user-ID and set-group-ID away, else nothing.
type copier interface {
	CopyRange(ctx context.Context, src, dst file, srcOff, dstOff, n uint64, mask cfs.SetMask) (uint64, error)
}

// locker is locks. One in the way is cfs.Locked; with wait it is waited for until ctx ends.
type locker interface {
	SetLock(ctx context.Context, ino cfs.Ino, l cfs.Lock, wait bool) error
	GetLock(ctx context.Context, ino cfs.Ino, l cfs.Lock) (cfs.Lock, error)
	ReleaseOwner(ctx context.Context, ino cfs.Ino, kind cfs.LockKind, owner uint64) error
}

// explorer answers the requests of package mountctl. See the methods of client.Client.
type explorer interface {
	ClusterID() string
	ClusterIdentity() cfs.UUID
	LookupFold(ctx context.Context, dir cfs.Ino, name string) (names []string, more bool, err error)
	LookupInherited(ctx context.Context, cred cfs.Cred, root, dir cfs.Ino, name string) (cfs.Attr, error)
	Snapshots(ctx context.Context, dir cfs.Ino) ([]cfs.Snapshot, error)
}

// backend is all of it: a client, or a test's double of one.
type backend struct {
	namespace
	inodes
	syncer
	leases
	pageRights
	xattrs
	copier
	tmpfiles
	locker
	explorer

	// ledger is Client.Losses. It has the cluster's inode numbers.
	ledger *loss.Ledger
	// pathOf is Client.Path, and may be nil. It takes the cluster's inode numbers.
	pathOf func(context.Context, cfs.Ino) string
	// saveRefused is Client.SaveRefused.
	saveRefused func(i cfs.Ino, data []byte, off uint64, cause error)
	// writingFor is Client.WritingFor.
	writingFor func(cfs.Ino, loss.Writer) (done func())

	// usageOf is Client.UsageOf. It takes the cluster's inode numbers.
	usageOf func(context.Context, cfs.Ino, cfs.OwnerKind, uint32) (client.OwnerUsage, error)

	// newReadBatch is Client.NewReadBatch, or nil if the files are not a client's.
	newReadBatch func(client.ReadLoop) client.ReadBatch

	root cfs.Ino // the cluster's number for the mount's root; 0 for cfs.RootIno
	cpus int     // the number of CPUs to assume; 0 for this machine's

	payloadBytes int // the payload size of a queue entry; 0 for the size that the kernel requires
	passTuning   passthrough.Tuning

	withheld uint64 // capabilities that a test does not negotiate, to imitate an older kernel
}

// clientInodes gives the client's files and listings as the interfaces here.
type clientInodes struct{ *client.Client }

// Open opens ino; see inodes.
func (c clientInodes) Open(ctx context.Context, ino cfs.Ino, flags int) (file, error) {
	f, err := c.Client.Open(ctx, ino, flags)
	if err != nil {
		return nil, err
	}
	return f, nil
}

// OpenNew opens what Create has just made.
func (c clientInodes) OpenNew(a cfs.Attr, flags int) file { return c.Client.OpenNew(a, flags) }

// Tmpfile makes and opens a file without a name.
func (c clientInodes) Tmpfile(ctx context.Context, cred cfs.Cred, dir cfs.Ino, mode uint32, exclusive bool, flags int) (file, cfs.Attr, error) {
	f, a, err := c.Client.Tmpfile(ctx, cred, dir, mode, exclusive, flags)
	if err != nil {
		return nil, a, err
	}
	return f, a, nil
}

// OpenDir opens a listing of ino.
func (c clientInodes) OpenDir(ino cfs.Ino) directory { return c.OpenDirStream(ino) }

// clientCopier copies between the client's files.
type clientCopier struct{}

// CopyRange copies by reference; see copier. After cfs.Unsupported the kernel reads and writes.
func (clientCopier) CopyRange(ctx context.Context, src, dst file, srcOff, dstOff, n uint64, mask cfs.SetMask) (uint64, error) {
	from, ok := src.(*client.File)
	to, ok2 := dst.(*client.File)
	if !ok || !ok2 || from.CopiesByValue(ctx, to) {
		return 0, cfs.E("copy range", cfs.Unsupported, nil)
	}
	if done, queued, err := from.QueueCopy(ctx, to, srcOff, dstOff, n, mask); queued {
		return done, err
	}
	return from.CopyRange(ctx, to, srcOff, dstOff, n, mask)
}

func clientBackend(c *client.Client) backend {
	return backend{namespace: c, inodes: clientInodes{c}, syncer: c, leases: c, pageRights: c, xattrs: c, copier: clientCopier{}, tmpfiles: clientInodes{c}, locker: c, explorer: c,
		ledger: c.Losses(), pathOf: c.Path, saveRefused: c.SaveRefused, writingFor: c.WritingFor, usageOf: c.UsageOf, newReadBatch: c.NewReadBatch}
}
