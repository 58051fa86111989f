package sim

import (
	"bytes"
	"context"
	"math/rand/v2"
	"os"
	"sync/atomic"
	"testing"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/testkit"
)

// logRecord has no zero byte, and does not divide a page.
var logRecord = bytes.Repeat([]byte{1}, 100)

// forEachKernel runs a scenario with each way to commit a shared write, and without allowances.
func forEachKernel(t *testing.T, scenario func(context.Context, *site)) {
	for name, change := range map[string]func(*plan){
		"buffered":  func(*plan) {},
		"immediate": func(p *plan) { p.WriteThrough = true },
		"Linux 6.1": func(p *plan) { p.OldKernel = true },
	} {
		t.Run(name, func(t *testing.T) {
			p := threeServers()
			p.RequestDelay, p.ReplyDelay, p.ExposeKnownFaults = longestDelay, longestDelay, true
			change(&p)
			simulate(t, p, func(r *run) {
				r.sites[0].put("log", nil)
				time.Sleep(time.Second) // The RELEASE arrives, so the first reader gets the page cache.
				scenario(within(settleTimeout), r.sites[0])
			})
		})
	}
}

func (s *site) openLog(m *mount, flags int) kernelFile {
	f, err := m.OpenAt(within(callTimeout), root, cfs.RootIno, "log", flags)
	s.must(err)
	return f.(kernelFile)
}

// A sizeProbe returns the size of a file as some system call sees it.
type sizeProbe func(ctx context.Context, s *site, f kernelFile) (uint64, error)

const logBytes = 6 << 10

// recordsIn returns the length of data, which must have only records.
func (s *site) recordsIn(data []byte) uint64 {
	if at := bytes.IndexByte(data, 0); at >= 0 {
		s.violated("byte %d of %d is zero", at, len(data))
	}
	return uint64(len(data))
}

func sizeByRead(ctx context.Context, s *site, f kernelFile) (uint64, error) {
	buf := make([]byte, logBytes)
	n, err := f.ReadAt(ctx, buf, 0)
	return s.recordsIn(buf[:n]), err
}

func sizeBySeek(ctx context.Context, _ *site, f kernelFile) (uint64, error) { return f.SeekEnd(ctx) }

func sizeBySendfile(ctx context.Context, s *site, f kernelFile) (uint64, error) {
	buf := make([]byte, logBytes)
	n, err := f.ReadMapped(ctx, buf, 0)
	return s.recordsIn(buf[:n]), err
}

func sizeByStatAndSendfile(ctx context.Context, s *site, f kernelFile) (uint64, error) {
	a, err := f.Attr(ctx)
	s.must(err)
	sent, err := sizeBySendfile(ctx, s, f)
	return min(a.Size, sent), err
}

// follow probes a file until written reaches logBytes. No probe may miss an earlier write.
func (s *site) follow(ctx context.Context, name string, probe sizeProbe, f kernelFile, written *atomic.Uint64) {
	rng := rand.New(rand.NewPCG(s.rng.Uint64(), 0))
	s.workers.Go(func() {
		for want := uint64(0); isLogOpen(want) && ctx.Err() == nil; want = written.Load() {
			if got, err := probe(ctx, s, f); err != nil || got < want {
				s.violated("%s saw %d bytes, want at least %d: %v", name, got, want, err)
			}
			time.Sleep(time.Duration(rng.IntN(2000)) * time.Microsecond)
		}
	})
}

// isLogOpen reports whether a log of this size has room for another record.
func isLogOpen(size uint64) bool { return size+uint64(len(logRecord)) <= logBytes }

// The kernel discards a reply to GETATTR that an invalidation or another reply has overtaken.
func TestCallsSeeEarlierAppends(t *testing.T) {
	testkit.Smoke(t)
	forEachKernel(t, func(ctx context.Context, s *site) {
		var written atomic.Uint64
		cached, writer := s.openLog(s.steady[1], os.O_RDONLY), s.openLog(s.steady[0], os.O_WRONLY|os.O_APPEND)
		s.follow(ctx, "read", sizeByRead, cached, &written)
		s.follow(ctx, "lseek", sizeBySeek, cached, &written)
		s.follow(ctx, "fstat and sendfile", sizeByStatAndSendfile, s.openLog(s.steady[2], os.O_RDONLY), &written)
		s.fillLog(ctx, writer, &written)
	})
}

// fillLog appends records until the log is full, and waits for its followers.
func (s *site) fillLog(ctx context.Context, writer kernelFile, written *atomic.Uint64) {
	for isLogOpen(written.Load()) {
		s.succeeds(writer.WriteAt(ctx, logRecord, 0))
		written.Add(uint64(len(logRecord)))
		time.Sleep(time.Millisecond)
	}
	s.workers.Wait()
}

// The kernel takes the size from a reply before it drops the pages. Meanwhile another thread would
// read the zeros behind the old end.
func TestLookupsExposeNoZeros(t *testing.T) {
	forEachKernel(t, func(ctx context.Context, s *site) {
		var written atomic.Uint64
		unleased, leased := s.newMountWithoutLeases(), s.steady[1]
		for _, m := range []*mount{unleased, leased} {
			f := s.openLog(m, os.O_RDONLY)
			s.follow(ctx, "read", sizeByRead, f, &written)
			s.follow(ctx, "ls and stat", func(ctx context.Context, s *site, _ kernelFile) (uint64, error) {
				s.succeeds(m.ReadDir(ctx, root, cfs.RootIno))
				a, err := m.Lookup(ctx, root, cfs.RootIno, "log")
				return a.Size, err
			}, f, &written)
		}
		s.fillLog(ctx, s.openLog(s.steady[0], os.O_WRONLY|os.O_APPEND), &written)
	})
}

// The kernel stores the size in a reply to SETATTR even if it is older than its own.
func TestSetAttrDoesNotLowerSize(t *testing.T) {
	forEachKernel(t, func(ctx context.Context, s *site) {
		var written atomic.Uint64
		m := s.steady[1]
		f, writer := s.openLog(m, os.O_RDONLY), s.openLog(s.steady[0], os.O_WRONLY|os.O_APPEND)
		a, err := f.Attr(ctx)
		s.must(err)
		s.follow(ctx, "lseek", sizeBySeek, f, &written)
		s.workers.Go(func() {
			for isLogOpen(written.Load()) && ctx.Err() == nil {
				s.note(m, m.SetAttr(ctx, root, a.Ino, cfs.SetMtime, cfs.Attr{}), "utimes")
			}
		})
		s.fillLog(ctx, writer, &written)
	})
}

// Neither an append nor sendfile(2) asks for the size.
func TestLockHolderKnowsEndOfFile(t *testing.T) {
	forEachKernel(t, func(ctx context.Context, s *site) {
		var written atomic.Uint64
		s.follow(ctx, "lseek", sizeBySeek, s.openLog(s.steady[1], os.O_RDONLY), &written)
		files := []kernelFile{s.openLog(s.steady[0], os.O_RDWR|os.O_APPEND), s.openLog(s.steady[1], os.O_RDWR|os.O_APPEND)}
		unlock := wholeFile
		unlock.Type = cfs.LockNone
		for i := 0; isLogOpen(written.Load()); i++ {
			f := files[i%2]
			s.must(f.SetLock(ctx, wholeFile, true))
			if sent, err := sizeBySendfile(ctx, s, f); err != nil || sent != written.Load() {
				s.violated("sent %d bytes, want %d: %v", sent, written.Load(), err)
			}
			s.succeeds(f.WriteAt(ctx, logRecord, 0))
			if want := written.Add(uint64(len(logRecord))); f.Offset() != want {
				s.violated("the offset after an append is %d, want %d", f.Offset(), want)
			}
			s.must(f.SetLock(ctx, unlock, false))
		}
		s.workers.Wait()
	})
}

// Only a reply can lower the size or set the mode, so the daemon must not overtake it. No recall
// drops the pages of a mount without leases.
func TestSizeUpdateKeepsReplyThatKernelNeeds(t *testing.T) {
	forEachKernel(t, func(ctx context.Context, s *site) {
		s.RequestDelay = 0 // The daemon cannot know of a request that is still queued.
		m, other := s.newMountWithoutLeases(), s.steady[0]
		f, writer := s.openLog(m, os.O_RDONLY), s.openLog(other, os.O_WRONLY|os.O_APPEND)
		a, err := f.Attr(ctx)
		s.must(err)
		for i := range uint64(10) {
			s.succeeds(writer.WriteAt(ctx, logRecord, 0))
			s.succeeds(sizeByRead(ctx, s, f))
			s.must(other.SetAttr(ctx, root, a.Ino, cfs.SetSize, cfs.Attr{Size: i}))
			if got, err := f.SeekEnd(ctx); err != nil || got != i {
				s.violated("the file ends at %d after a truncation to %d: %v", got, i, err)
			}
			time.Sleep(100 * time.Millisecond) // The daemon's delayed invalidation passes.
		}
		for _, mode := range []uint32{0o600, 0o644, 0o600, 0o644} {
			s.succeeds(f.SeekEnd(ctx)) // The kernel stores the previous mode.
			s.must(other.SetAttr(ctx, root, a.Ino, cfs.SetMode, cfs.Attr{Mode: mode}))
			s.succeeds(writer.WriteAt(ctx, logRecord, 0))
			if _, err := m.Open(ctx, guardedUser, a.Ino, os.O_RDONLY); err == nil != (mode == 0o644) {
				s.violated("an open with mode %o returned %v", mode, err)
			}
			s.succeeds(f.SeekEnd(ctx))
		}
	})
}

// An update of the size waits for a reply to SETATTR, so a truncation on its mount can pass it.
func TestSizeUpdateDoesNotUndoTruncation(t *testing.T) {
	forEachKernel(t, func(ctx context.Context, s *site) {
		m := s.steady[1]
		f, writer := s.openLog(m, os.O_RDWR|os.O_APPEND), s.openLog(s.steady[0], os.O_WRONLY|os.O_APPEND)
		a, err := f.Attr(ctx)
		s.must(err)
		for range 20 {
			s.succeeds(writer.WriteAt(ctx, logRecord, 0))
			s.must(m.SetAttr(ctx, root, a.Ino, cfs.SetMtime, cfs.Attr{}))
			s.workers.Go(func() { s.note(m, errorOf(m.Open(ctx, root, a.Ino, os.O_RDONLY)), "open") })
			time.Sleep(time.Duration(s.rng.IntN(1000)) * time.Microsecond)
			s.must(m.SetAttr(ctx, root, a.Ino, cfs.SetSize, cfs.Attr{}))
			s.workers.Wait()
			if s.succeeds(f.WriteAt(ctx, logRecord, 0)); f.Offset() != uint64(len(logRecord)) {
				s.violated("an append to an empty file ends at %d", f.Offset())
			}
		}
	})
}
