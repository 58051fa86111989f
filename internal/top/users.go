package top

import (
	"maps"
	"math"
	"sync"
	"sync/atomic"
)

const (
	// MaxUsers bounds the users that are counted separately at one time.
	MaxUsers = 256
	// OtherUsers stands for unknown users and for those beyond MaxUsers. It is not a valid user ID.
	OtherUsers = math.MaxUint32
)

// Users counts operations and bytes by user ID. Counting for a known user takes no lock and does
// not allocate. The zero value is ready for use, and a nil Users counts nothing.
type Users struct {
	mu    sync.Mutex // serializes replacements of byUID
	byUID atomic.Pointer[map[uint32]*userCounters]
	other userCounters
}

type userCounters struct{ ops, read, written atomic.Uint64 }

// Op counts one operation.
func (u *Users) Op(uid uint32) {
	if u != nil {
		u.counters(uid).ops.Add(1)
	}
}

// Read counts bytes that a user has read.
func (u *Users) Read(uid uint32, bytes int) {
	if u != nil {
		u.counters(uid).read.Add(uint64(bytes))
	}
}

// Wrote counts bytes that a user has written.
func (u *Users) Wrote(uid uint32, bytes int) {
	if u != nil {
		u.counters(uid).written.Add(uint64(bytes))
	}
}

func (u *Users) current() map[uint32]*userCounters {
	if m := u.byUID.Load(); m != nil {
		return *m
	}
	return nil
}

// find returns nil if the user has to be added.
func (u *Users) find(uid uint32) *userCounters {
	m := u.current()
	if c := m[uid]; c != nil || len(m) < MaxUsers && uid != OtherUsers {
		return c
	}
	return &u.other
}

func (u *Users) counters(uid uint32) *userCounters {
	if c := u.find(uid); c != nil {
		return c
	}
	u.mu.Lock()
	defer u.mu.Unlock()
	if c := u.find(uid); c != nil {
		return c
	}
	next := map[uint32]*userCounters{uid: {}}
	maps.Copy(next, u.current())
	u.byUID.Store(&next)
	return next[uid]
}

// Drain calls fn for each user that was active since the last call. If the table is over half full
// it evicts the idle users, which can lose a concurrent count of theirs.
func (u *Users) Drain(fn func(uid uint32, ops, readBytes, writtenBytes uint64)) {
	u.mu.Lock()
	defer u.mu.Unlock()
	drain := func(uid uint32, c *userCounters) (idle bool) {
		ops, read, written := c.ops.Swap(0), c.read.Swap(0), c.written.Swap(0)
		if idle = ops|read|written == 0; !idle {
			fn(uid, ops, read, written)
		}
		return idle
	}
	drain(OtherUsers, &u.other)
	active := maps.Clone(u.current())
	if maps.DeleteFunc(active, drain); len(u.current()) > MaxUsers/2 {
		u.byUID.Store(&active)
	}
}
