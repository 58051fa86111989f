package simkernel

import (
	"context"
	"log/slog"
	"maps"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	gofuse "github.com/hanwen/go-fuse/v2/fuse"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/fusehost"
	"github.com/claudefs/claudefs/internal/notify"
)

// Config describes a kernel.
type Config struct {
	Seed uint64
	// RequestTime is how long each request takes to reach its handler.
	RequestTime time.Duration
	// RequestDelay is the longest time that is added to that. One request in four is delayed.
	RequestDelay time.Duration
	// ReplyDelay is the longest time from a handler's return until its reply takes effect. One reply
	// in four is delayed.
	ReplyDelay time.Duration
	// Old selects the protocol of Linux 6.1, which lacks FUSE_EXPIRE_ONLY and
	// FUSE_DIRECT_IO_ALLOW_MMAP.
	Old bool
	// OnMissedTruncation, if set, is called when a reply to GETATTR is discarded although it has
	// another size, and a truncation is the cause. Unlike Linux, the model then repeats the request.
	OnMissedTruncation func()
	// OnWrongRefusal is the same for a reply that grants an access which the old mode refuses.
	OnWrongRefusal func()
	// Logger, if set, gets each request and notification at the debug level.
	Logger *slog.Logger
}

// Kernel is the kernel's side of one mount. It is safe for concurrent use.
type Kernel struct {
	cfg        Config
	fs         gofuse.RawFileSystem
	abort      func()
	background sync.WaitGroup
	renaming   rwLock          // held by a rename between directories
	unlocked   notify.Notifier // fires when a page is unlocked or a lookup ends

	mu        sync.Mutex
	rng       *rand.Rand
	inodes    map[cfs.Ino]*inode
	version   uint64 // orders replies and changes of cached attributes
	threads   map[uint32]*thread
	requests  map[string]int // by their kind
	lastTID   uint32
	unmounted bool
}

var _ fusehost.Kernel = (*Kernel)(nil)

// pidMax is the limit of real thread IDs. The model's are larger, so /proc shows none of them.
const pidMax = 1 << 22

// New returns a kernel that is ready for Connect.
func New(cfg Config) *Kernel {
	return &Kernel{
		cfg: cfg, renaming: newRWLock(), rng: rand.New(rand.NewPCG(cfg.Seed, 0)),
		inodes:  map[cfs.Ino]*inode{cfs.RootIno: newInode(cfs.RootIno, cfs.Attr{Mode: cfs.ModeDir})},
		threads: map[uint32]*thread{}, lastTID: pidMax, requests: map[string]int{},
	}
}

// Settings implements fusehost.Kernel.
func (k *Kernel) Settings() *gofuse.InitIn {
	in := &gofuse.InitIn{Major: 7, Minor: 37, Flags: gofuse.CAP_INIT_EXT | gofuse.CAP_SETXATTR_EXT}
	in.Flags |= gofuse.CAP_HANDLE_KILLPRIV_V2
	if !k.cfg.Old {
		in.Minor, in.Flags2 = 41, (gofuse.CAP_HAS_EXPIRE_ONLY|gofuse.CAP_DIRECT_IO_ALLOW_MMAP)>>32
	}
	return in
}

// Connect implements fusehost.Kernel.
func (k *Kernel) Connect(fs gofuse.RawFileSystem, abort func()) { k.fs, k.abort = fs, abort }

// Process implements fusehost.Threads. Each thread is a process.
func (k *Kernel) Process(tid uint32) uint32 {
	if tid <= pidMax {
		return 0
	}
	return tid
}

// Gone implements fusehost.Exits. Every other thread outlives its system call, as that of a
// program that goes on computing.
func (k *Kernel) Gone(tid uint32) bool {
	k.mu.Lock()
	defer k.mu.Unlock()
	return tid%2 == 0 && k.threads[tid] == nil
}

// Dying implements fusehost.Threads.
func (k *Kernel) Dying(tid uint32) bool {
	k.mu.Lock()
	defer k.mu.Unlock()
	t := k.threads[tid]
	return t == nil || t.ctx.Err() != nil
}

// Exiting implements fusehost.Threads.
func (k *Kernel) Exiting(tid uint32) bool { return k.Dying(tid) }

// Unprivileged implements fusehost.Threads.
func (k *Kernel) Unprivileged(tid, uid uint32) (groups []uint32, ok bool) {
	k.mu.Lock()
	defer k.mu.Unlock()
	t := k.threads[tid]
	if t == nil {
		return nil, false
	}
	return t.cred.Groups, t.cred.UID == uid && uid != 0
}

// Unmount aborts the connection. System calls then fail with ENOTCONN.
func (k *Kernel) Unmount() {
	k.mu.Lock()
	again := k.unmounted
	k.unmounted = true
	k.mu.Unlock()
	if !again {
		k.abort()
		k.background.Wait()
		k.fs.OnUnmount()
	}
}

// DropCaches frees memory. It drops the unlocked pages, and, if no system call is in progress,
// evicts the files that are not open.
func (k *Kernel) DropCaches() {
	_ = k.run(context.Background(), cfs.Cred{}, func(*thread) error { // It fails after Unmount.
		unused := func(n *inode) bool { return len(k.threads) == 1 && (n == nil || !n.attr.IsDir() && n.files == 0) }
		for _, id := range slices.Sorted(maps.Keys(k.inodes)) {
			n := k.inodes[id]
			maps.DeleteFunc(n.pages, func(_ uint64, p *page) bool { return !p.locked })
			maps.DeleteFunc(n.entries, func(_ string, d *dentry) bool { return unused(d.inode) })
			if unused(n) {
				delete(k.inodes, id)
				k.fs.Forget(uint64(id), 1)
			}
		}
		return nil
	})
}
