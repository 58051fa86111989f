package sim

import (
	"context"
	"os"
	"strconv"
	"testing"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client"
	"github.com/claudefs/claudefs/internal/testkit"
	"github.com/claudefs/claudefs/internal/testkit/testcluster"
	"github.com/claudefs/claudefs/wire"
	"github.com/claudefs/claudefs/wire/wirepb"
)

func TestKernelCachesAreCoherent(t *testing.T) {
	testkit.Smoke(t)
	for name, old := range map[string]bool{"current": false, "Linux 6.1": true} {
		t.Run(name, func(t *testing.T) {
			p := threeServers()
			p.OldKernel, p.RequestDelay, p.ReplyDelay = old, longestDelay, longestDelay
			simulate(t, p, func(r *run) {
				for _, kind := range names(counterKinds) {
					c := r.sites[0].newCounter(cfs.RootIno, kind)
					for range 4 {
						c.round(within(callTimeout), r.rng)
					}
				}
			})
		})
	}
}

// The kernel stores the attributes in these replies even after an invalidation.
func TestForcedAttributesAreNotCached(t *testing.T) {
	p := threeServers()
	p.ReplyDelay, p.DiskLatency = longestDelay, 20*time.Microsecond
	simulate(t, p, func(r *run) {
		s, ctx := r.sites[0], within(settleTimeout)
		a, b := s.steady[0], s.steady[1]
		c := s.newCounter(cfs.RootIno, "owner")
		for i := range 200 {
			r.workers.Go(func() {
				if i%2 == 0 {
					r.note(a, c.link(ctx, a, uint64(i+1)), "link")
				} else {
					r.note(a, a.SetAttr(ctx, root, c.file, cfs.SetMtime, cfs.Attr{}), "utimes")
				}
			})
			time.Sleep(time.Duration(r.rng.IntN(3000)) * time.Microsecond)
			c.increment(ctx, b)
			r.workers.Wait()
			if got, err := a.GetAttr(ctx, c.file); err != nil || uint64(got.UID) != c.done.Load() {
				r.violated("the owner is %d, want %d: %v", got.UID, c.done.Load(), err)
			}
		}
	})
}

// A client gets no leases from a new leader at first, so no recall covers the pages that it reads.
func TestMappingWithoutLeaseFollowsWrites(t *testing.T) {
	simulate(t, threeServers(), func(r *run) {
		s, ctx := r.sites[0], within(settleTimeout)
		c, m := s.newCounter(cfs.RootIno, "content"), s.newMountWithoutLeases()
		r.must(m.withFile(ctx, c.dir, counterFile, os.O_RDONLY, func(f openFile) error {
			for range 3 {
				r.must(c.awaitMapped(ctx, m, f.(kernelFile)))
				time.Sleep(3 * time.Second)
				c.increment(ctx, s.steady[2])
			}
			return c.awaitMapped(ctx, m, f.(kernelFile))
		}))
	})
}

func (s *site) newMountWithoutLeases() *mount {
	proxy, err := s.NewProxy(func(ctx context.Context, call *testcluster.Call) (wire.Response, error) {
		var q wirepb.Query
		if call.Op != wire.OpQuery || call.Decode(&q) != nil {
			return call.Forward(ctx, nil, nil)
		}
		q.Epoch = 0
		return call.Forward(ctx, &q, nil)
	})
	s.must(err)
	return s.mountOn(s.through(proxy), client.Config{})
}

// A mount that is opening a file must still see each change that the file's lease holder reports.
func TestStatDuringOpenSeesUncommittedSize(t *testing.T) {
	simulate(t, threeServers(), func(r *run) {
		s, ctx := r.sites[0], within(settleTimeout)
		holder, m := s.steady[0], s.steady[1]
		for i := range 40 {
			c := s.newCounter(holder.mkdir(cfs.RootIno, strconv.Itoa(i)), "size")
			c.check(ctx, m)
			r.workers.Go(func() { c.check(ctx, m) })
			time.Sleep(time.Duration(i) * 50 * time.Microsecond)
			c.increment(ctx, holder)
			r.workers.Go(func() { c.increment(ctx, m) })
			c.check(ctx, m)
			r.workers.Wait()
		}
	})
}

// An append bypasses the pages, and a reader on the same mount fills them before it takes effect.
func TestPagesReadDuringWriteAreDropped(t *testing.T) {
	p := threeServers()
	p.WriteThrough = true
	simulate(t, p, func(r *run) {
		s, ctx, buf := r.sites[0], within(callTimeout), make([]byte, 2)
		s.put("log", []byte("a"))
		open := func(m *mount, flags int) kernelFile {
			f, err := m.OpenAt(ctx, root, cfs.RootIno, "log", flags)
			r.must(err)
			return f.(kernelFile)
		}
		open(s.steady[2], os.O_RDONLY)
		f := open(s.steady[1], os.O_RDWR|os.O_APPEND)
		time.Sleep(3 * time.Second)
		r.workers.Go(func() { r.note(s.steady[1], errorOf(f.WriteAt(ctx, []byte("b"), 0)), "append") })
		time.Sleep(time.Microsecond)
		r.succeeds(f.ReadMapped(ctx, buf, 0))
		r.workers.Wait()
		time.Sleep(100 * time.Millisecond)
		if r.succeeds(f.ReadMapped(ctx, buf, 0)); string(buf) != "ab" {
			r.violated("the mapping shows %q", buf)
		}
	})
}
