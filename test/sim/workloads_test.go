package sim

import (
	"bytes"
	"context"
	"fmt"
	"math/rand/v2"
	"os"
	"sync"
	"time"

	"golang.org/x/sys/unix"

	"github.com/claudefs/claudefs/cfs"
)

// startAppends appends unique records to two files from all mounts of both sites. Each synced
// record must survive, at least in a conflict copy, and no file may hold it twice.
func startAppends(ctx context.Context, r *run) func(*mount) {
	dir := r.sites[0].steady[0].mkdir(cfs.RootIno, "appends")
	r.drain()
	var mu sync.Mutex
	var synced [][]byte
	for range 2 {
		r.repeat(ctx, 600*time.Millisecond, func(ctx context.Context, rng *rand.Rand) {
			m, name, record := r.anyMount(rng), pick(rng, "log-1", "log-2"), fmt.Appendf(nil, "<%016x>", rng.Uint64())
			err := m.writeFile(ctx, dir, name, os.O_APPEND, record)
			if r.note(m, err, "append %s to %s", record, name); err == nil {
				add(&mu, &synced, record)
			}
		})
	}
	return func(m *mount) {
		ctx, most := within(settleTimeout), make([]int, len(synced))
		names, err := m.list(ctx, dir)
		r.must(err)
		for _, name := range names {
			data, err := m.readFile(ctx, dir, name)
			r.must(err)
			for i, record := range synced {
				most[i] = max(most[i], bytes.Count(data, record))
			}
		}
		for i, n := range most {
			if n != 1 {
				r.violated("%s: synced record %s occurs %d times", m.name, synced[i], n)
			}
		}
	}
}

// startScramble makes random changes to a few names from all mounts of both sites. Most of them
// conflict, so it has no model: checkTrees and fsck judge the result.
func startScramble(ctx context.Context, r *run) func(*mount) {
	top := r.sites[0].steady[0].mkdir(cfs.RootIno, "scramble")
	r.drain()
	for range 3 {
		r.repeat(ctx, time.Second, func(ctx context.Context, rng *rand.Rand) {
			r.anyMount(rng).scrambleSome(ctx, top, rng)
		})
	}
	return func(*mount) {}
}

func (m *mount) scrambleSome(ctx context.Context, top cfs.Ino, rng *rand.Rand) {
	for range 1 + rng.IntN(6) {
		action := pick(rng, "write", "write", "truncate", "fallocate", "mkdir", "rename", "rename", "exchange", "link", "clone", "unlink", "rmdir", "chmod", "chown", "xattr")
		a, b := m.anyEntry(ctx, top, rng), m.anyEntry(ctx, top, rng)
		err := m.scramble(ctx, action, a, b, rng)
		m.site.world.Log.Info(fmt.Sprint("STEP ", action, a, b), "at", m.name, "err", err)
	}
}

// anyEntry returns a name at a random depth below dir, which may not exist.
func (m *mount) anyEntry(ctx context.Context, dir cfs.Ino, rng *rand.Rand) entry {
	for {
		e := entry{dir, pick(rng, "a", "b", "c", "d")}
		attr, err := m.Lookup(ctx, root, e.dir, e.name)
		if err != nil || !attr.IsDir() || rng.IntN(3) == 0 {
			return e
		}
		dir = attr.Ino
	}
}

func (m *mount) scramble(ctx context.Context, action string, a, b entry, rng *rand.Rand) error {
	attr, err := m.Lookup(ctx, root, a.dir, a.name)
	switch {
	case action == "write":
		err = m.withFile(ctx, a.dir, a.name, os.O_WRONLY|os.O_CREATE|pick(rng, 0, os.O_TRUNC), func(f openFile) error {
			_, err := f.WriteAt(ctx, content(rng.Uint64(), 0, anySize(rng)), uint64(pick(rng, 0, anySize(rng))))
			return err
		})
	case action == "mkdir":
		_, err = m.Mkdir(ctx, root, a.dir, a.name, 0o755)
	case err != nil:
	case action == "truncate":
		err = m.SetAttr(ctx, root, attr.Ino, cfs.SetSize, cfs.Attr{Size: uint64(anySize(rng))})
	case action == "fallocate" && m.kernel != nil:
		err = m.withFile(ctx, a.dir, a.name, os.O_WRONLY, func(f openFile) error {
			mode := pick[uint32](rng, 0, unix.FALLOC_FL_PUNCH_HOLE|unix.FALLOC_FL_KEEP_SIZE)
			off, size := uint64(anySize(rng)), uint64(anySize(rng))
			need := newData("fallocate", f.Ino(), size)
			if mode != 0 {
				need.Bytes = 0
			}
			return m.site.audit.check(need, func() error {
				return unaudited(f).(kernelFile).Allocate(ctx, mode, off, size)
			})
		})
	case action == "rename":
		err = m.Rename(ctx, root, a.dir, a.name, b.dir, b.name, 0)
	case action == "exchange":
		err = m.Rename(ctx, root, a.dir, a.name, b.dir, b.name, cfs.RenameExchange)
	case action == "link":
		err = m.link(ctx, a, b)
	case action == "clone":
		err = m.clone(ctx, a, b, attr.Size)
	case action == "unlink":
		err = m.Unlink(ctx, root, a.dir, a.name)
	case action == "rmdir":
		err = m.Rmdir(ctx, root, a.dir, a.name)
	case action == "chmod":
		err = m.SetAttr(ctx, root, attr.Ino, cfs.SetMode, cfs.Attr{Mode: rng.Uint32N(0o1000)})
	case action == "chown":
		err = m.SetAttr(ctx, root, attr.Ino, cfs.SetUID|cfs.SetGID, cfs.Attr{UID: rng.Uint32N(3), GID: rng.Uint32N(3)})
	case action == "xattr":
		err = m.SetXattr(ctx, root, attr.Ino, xattrName, content(rng.Uint64(), 0, 4), 0)
	}
	return err
}

// startFill writes files until the first site is full, keeps it full for a while, and removes them.
// A file whose writes and close succeeded must be whole. A mappingJob runs in the full cluster.
func startFill(ctx context.Context, r *run) func(*mount) {
	m, reader := r.sites[0].steady[0], r.sites[0].steady[1]
	dir, job := m.mkdir(cfs.RootIno, "fill"), r.sites[0].newMappingJob()
	r.workers.Go(func() {
		r.settingUp.Wait() // The other workloads need space for their first files.
		var last object
		var err error
		files := 0
		for ; ctx.Err() == nil && err == nil; files++ {
			call, o := within(callTimeout), object{entry: entry{dir, fmt.Sprint(files)}, id: uint64(files), size: 2 << 20}
			err = m.writeAndClose(call, dir, o.name, content(o.id, 0, o.size))
			if r.note(m, err, "fill %s", o.name); err == nil {
				last = o
			}
			time.Sleep(200 * time.Millisecond)
		}
		if cfs.KindOf(err) == cfs.NoSpace {
			r.world.Log.Info("the cluster is full")
			job.run()
		}
		<-ctx.Done()
		for i := range files {
			if i == int(last.id) && last.size > 0 {
				if err := last.check(within(settleTimeout), reader); err != nil {
					r.violated("the last file that was closed before the cluster was full: %v", err)
				}
			}
			if err := m.Unlink(within(settleTimeout), root, dir, fmt.Sprint(i)); err != nil && cfs.KindOf(err) != cfs.NotFound {
				r.violated("cannot remove a file from a full cluster: %v", err)
			}
		}
		job.verify(reader)
	})
	return func(*mount) {}
}
