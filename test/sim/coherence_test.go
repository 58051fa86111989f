package sim

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"math"
	"math/rand/v2"
	"os"
	"sync"
	"sync/atomic"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/ctxtime"
)

// counter is a number that one mount at a time increments, in a directory of its own. A read on any
// mount must see each increment that has returned.
type counter struct {
	counterKind
	site          *site
	name          string
	dir, file     cfs.Ino
	started, done atomic.Uint64
}

// counterKind stores the number in something that the kernel caches.
type counterKind struct {
	set func(c *counter, ctx context.Context, m *mount, value uint64) error
	get func(c *counter, ctx context.Context, m *mount) (uint64, error)
}

const (
	// counterFile is the first name of a counter's file.
	counterFile  = "0"
	counterBytes = 6000
)

var counterKinds = map[string]counterKind{
	"mtime": {
		setAttrTo(cfs.SetMtime, func(v uint64) cfs.Attr { return cfs.Attr{MtimeNS: int64(v)} }),
		statFor(func(a cfs.Attr) uint64 { return uint64(a.MtimeNS) }),
	},
	"owner": {
		setAttrTo(cfs.SetUID, func(v uint64) cfs.Attr { return cfs.Attr{UID: uint32(v)} }),
		statFor(func(a cfs.Attr) uint64 { return uint64(a.UID) }),
	},
	"size": {
		setAttrTo(cfs.SetSize, func(v uint64) cfs.Attr { return cfs.Attr{Size: counterBytes + v} }),
		statFor(func(a cfs.Attr) uint64 { return a.Size - counterBytes }),
	},
	"links":   {(*counter).link, statFor(func(a cfs.Attr) uint64 { return uint64(a.Nlink - 1) })},
	"listing": {(*counter).link, (*counter).countNames},
	"name":    {(*counter).rename, (*counter).findName},
	"content": {(*counter).overwrite, (*counter).readContent},
}

func setAttrTo(mask cfs.SetMask, attr func(uint64) cfs.Attr) func(*counter, context.Context, *mount, uint64) error {
	return func(c *counter, ctx context.Context, m *mount, v uint64) error {
		return m.SetAttr(ctx, root, c.file, mask, attr(v))
	}
}

func statFor(value func(cfs.Attr) uint64) func(*counter, context.Context, *mount) (uint64, error) {
	return func(c *counter, ctx context.Context, m *mount) (uint64, error) {
		a, err := m.Lookup(ctx, root, c.dir, counterFile)
		return value(a), err
	}
}

func (c *counter) link(ctx context.Context, m *mount, v uint64) error {
	return m.Link(ctx, root, c.file, c.dir, fmt.Sprint(v))
}

func (c *counter) countNames(ctx context.Context, m *mount) (uint64, error) {
	names, err := m.list(ctx, c.dir)
	return uint64(len(names) - 1), err
}

func (c *counter) rename(ctx context.Context, m *mount, v uint64) error {
	return m.Rename(ctx, root, c.dir, fmt.Sprint(v-1), c.dir, fmt.Sprint(v), 0)
}

// findName searches upward from a name that must be gone. It leaves the next one cached as absent.
func (c *counter) findName(ctx context.Context, m *mount) (uint64, error) {
	v := max(c.done.Load(), 1) - 1
	for ; v <= c.started.Load(); v++ {
		if _, err := m.Lookup(ctx, root, c.dir, fmt.Sprint(v)); cfs.KindOf(err) != cfs.NotFound {
			_, _ = m.Lookup(ctx, root, c.dir, fmt.Sprint(v+1))
			return v, err
		}
	}
	return math.MaxUint64, nil
}

// overwrite changes the content under a lock. Like "rsync --inplace", it then restores the
// modification time, so the kernel cannot detect the change by itself.
func (c *counter) overwrite(ctx context.Context, m *mount, v uint64) error {
	return m.withFile(ctx, c.dir, counterFile, os.O_RDWR, func(f openFile) error {
		if err := f.SetLock(ctx, wholeFile, true); err != nil {
			return err
		}
		_, err := f.WriteAt(ctx, content(0, v, counterBytes), 0)
		unlock := wholeFile
		unlock.Type = cfs.LockNone
		return errors.Join(err, m.SetAttr(ctx, root, c.file, cfs.SetMtime, cfs.Attr{}), f.SetLock(ctx, unlock, false))
	})
}

func (c *counter) readContent(ctx context.Context, m *mount) (uint64, error) {
	data, err := m.readFile(ctx, c.dir, counterFile)
	return oldestVersion(data), err
}

// oldestVersion returns the lowest version of a word in the stream with ID 0.
func oldestVersion(data []byte) uint64 {
	oldest := uint64(math.MaxUint64)
	for at := 0; at+8 <= len(data); at += 8 {
		oldest = min(oldest, binary.LittleEndian.Uint64(data[at:])-word(0, at))
	}
	return oldest
}

func (s *site) newCounter(parent cfs.Ino, kind string) *counter {
	m, ctx := s.steady[0], within(callTimeout)
	c := &counter{counterKind: counterKinds[kind], site: s, name: kind, dir: m.mkdir(parent, kind)}
	s.must(m.writeFile(ctx, c.dir, counterFile, 0, content(0, 0, counterBytes)))
	file, err := m.Lookup(ctx, root, c.dir, counterFile)
	s.must(err)
	c.file = file.Ino
	s.must(m.SetAttr(ctx, root, c.file, cfs.SetMtime, cfs.Attr{}))
	return c
}

// increment reports whether it succeeded. A failed change may take effect at any time, so it is the
// last.
func (c *counter) increment(ctx context.Context, m *mount) bool {
	next := c.done.Load() + 1
	if !c.started.CompareAndSwap(next-1, next) {
		return false
	}
	err := c.set(c, ctx, m, next)
	if c.site.note(m, err, "set the %s counter of inode %d to %d", c.name, c.file, next); err == nil {
		c.done.Store(next)
	}
	return err == nil
}

func (c *counter) check(ctx context.Context, m *mount) {
	least := c.done.Load()
	got, err := c.get(c, ctx, m)
	if c.site.note(m, err, "read the %s counter: %d", c.name, got); err == nil && (got < least || got > c.started.Load()) {
		c.site.violated("%s: the %s counter is %d, want %d to %d", m.name, c.name, got, least, c.started.Load())
	}
}

// round increments the counter while several threads poll it, so that recalls meet their replies.
func (c *counter) round(ctx context.Context, rng *rand.Rand) {
	polling, stop := context.WithCancel(ctx)
	var readers sync.WaitGroup
	for range 2 + len(c.site.steady)/3 {
		m, pause := c.site.anyMount(rng), time.Duration(1+rng.IntN(2000))*time.Microsecond
		readers.Go(func() {
			for c.check(ctx, m); polling.Err() == nil; pause += pause / 2 {
				_ = ctxtime.Sleep(polling, pause) // A last check follows the end.
				c.check(ctx, m)
			}
		})
	}
	time.Sleep(time.Duration(rng.IntN(5000)) * time.Microsecond)
	for range 1 + rng.IntN(2) {
		c.increment(ctx, pick(rng, c.site.steady...))
	}
	stop()
	readers.Wait()
}

// startCoherence checks that no cache of a kernel or a client outlasts another mount's change.
func startCoherence(ctx context.Context, r *run) func(*mount) {
	s := r.sites[0]
	top := s.steady[0].mkdir(cfs.RootIno, "coherence")
	var all []*counter
	for _, kind := range half(r.rng, counterKinds) {
		all = append(all, s.newCounter(top, kind))
	}
	r.repeat(ctx, 400*time.Millisecond, func(ctx context.Context, rng *rand.Rand) { pick(rng, all...).round(ctx, rng) })
	return func(m *mount) {
		for _, c := range all {
			c.check(within(settleTimeout), m)
		}
	}
}

// startMappings checks that a mapping follows other mounts' writes. No system call validates its
// pages, so only the daemon's invalidation can replace them.
func startMappings(ctx context.Context, r *run) func(*mount) {
	s := r.sites[0]
	c := s.newCounter(s.steady[0].mkdir(cfs.RootIno, "mappings"), "content")
	r.repeat(ctx, 2*time.Second, func(ctx context.Context, rng *rand.Rand) {
		m := pick(rng, s.steady...)
		err := m.withFile(ctx, c.dir, counterFile, os.O_RDONLY, func(f openFile) error {
			err := c.awaitMapped(ctx, m, unaudited(f).(kernelFile))
			for i := 0; i < 3 && err == nil && c.increment(ctx, pick(rng, s.steady...)); i++ {
				if err = c.awaitMapped(ctx, m, unaudited(f).(kernelFile)); err == nil {
					r.world.Log.Info(mappingFollowed)
				}
			}
			return err
		})
		r.note(m, err, "map the counter")
	})
	return func(m *mount) { c.check(within(settleTimeout), m) }
}

// awaitMapped waits until a mapping shows the last increment. It lags while its mount is cut off.
func (c *counter) awaitMapped(ctx context.Context, m *mount, f kernelFile) error {
	data, start := make([]byte, counterBytes), time.Now()
	for pause := time.Millisecond; ; pause *= 2 {
		_, err := f.ReadMapped(ctx, data, 0)
		got := oldestVersion(data)
		if err != nil || got >= c.done.Load() && got <= c.started.Load() {
			return err
		}
		if time.Since(start) > progressTime {
			c.site.violated("%s: a mapping still shows version %d, want %d", m.name, got, c.done.Load())
			return nil
		}
		time.Sleep(pause)
	}
}
