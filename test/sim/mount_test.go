package sim

import (
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"sync/atomic"
	"testing"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client"
	"github.com/claudefs/claudefs/internal/sim/simhost"
	"github.com/claudefs/claudefs/internal/testkit/testcluster"
	"github.com/claudefs/claudefs/vfs"
)

var root cfs.Cred

// mount is a client on its own machine.
type mount struct {
	*vfs.FS
	site    *site
	name    string
	client  *client.Client
	machine *simhost.Machine
	session cfs.SessionID // the first one
	crashed atomic.Bool
}

func (s *site) newMount() *mount { return s.newMountWith(client.Config{}) }

func (s *site) newMountWith(cfg client.Config) *mount { return s.mountOn(s.NewClient, cfg) }

func (s *site) mountOn(connect func(testing.TB, client.Config) *testcluster.Client, cfg client.Config) *mount {
	m := &mount{site: s, name: fmt.Sprint(s.name, "/client-", len(s.world.Machines())+1)}
	cfg.Name, cfg.WriteBehind, cfg.CacheTTL, cfg.MemoryBytes = m.name, s.WriteBehind, time.Second, cmp.Or(cfg.MemoryBytes, client.MinMemoryBytes)
	c := connect(s.t, cfg)
	fs, err := vfs.New(within(callTimeout), c.Client, vfs.Export{Squash: vfs.SquashNone})
	s.must(err)
	s.t.Cleanup(func() { _ = fs.Close(within(time.Second)) }) // The run may have left it cut off.
	m.FS, m.client, m.machine, m.session = fs, c.Client, c.Host.Machine, c.Session()
	add(&s.mu, &s.mounts, m)
	return m
}

// crash ends the client after stop has stopped its machine.
func (m *mount) crash(stop func()) {
	m.crashed.Store(true)
	stop()
	_ = m.client.Close(within(0)) // It cannot reach the cluster any more.
}

// interrupted reports whether the mount has crashed or lost a session.
func (m *mount) interrupted() bool { return m.crashed.Load() || m.client.Session() != m.session }

// mkdir creates a directory durably, before any fault.
func (m *mount) mkdir(parent cfs.Ino, name string) cfs.Ino {
	made, err := m.Mkdir(within(callTimeout), root, parent, name, 0o755)
	m.site.must(err)
	m.site.must(m.client.SyncDir(within(callTimeout), parent))
	return made.Attr.Ino
}

// withFile opens or creates a file, calls fn, and closes the file.
func (m *mount) withFile(ctx context.Context, dir cfs.Ino, name string, flags int, fn func(*vfs.File) error) (err error) {
	var f *vfs.File
	var attr cfs.Attr
	if flags&os.O_CREATE != 0 {
		f, _, err = m.Create(ctx, root, dir, name, 0o644, flags)
	} else if attr, err = m.Lookup(ctx, root, dir, name); err == nil {
		f, err = m.Open(ctx, root, attr.Ino, flags)
	}
	if err != nil {
		return err
	}
	return errors.Join(fn(f), f.Close(ctx))
}

// writeFile creates a file if necessary, writes data at its start, and syncs it.
func (m *mount) writeFile(ctx context.Context, dir cfs.Ino, name string, flags int, data []byte) error {
	return m.withFile(ctx, dir, name, os.O_WRONLY|os.O_CREATE|flags, func(f *vfs.File) error {
		if _, err := f.WriteAt(ctx, data, 0); err != nil {
			return err
		}
		return f.Sync(ctx)
	})
}

// writeAndClose is like writeFile, but does not sync.
func (m *mount) writeAndClose(ctx context.Context, dir cfs.Ino, name string, data []byte) error {
	return m.withFile(ctx, dir, name, os.O_WRONLY|os.O_CREATE, func(f *vfs.File) error {
		_, err := f.WriteAt(ctx, data, 0)
		return err
	})
}

func (m *mount) list(ctx context.Context, dir cfs.Ino) (names []string, _ error) {
	for e, err := range m.ReadDir(ctx, root, dir, "") {
		if err != nil {
			return nil, err
		}
		names = append(names, e.Name)
	}
	return names, nil
}

func (m *mount) readFile(ctx context.Context, dir cfs.Ino, name string) (data []byte, err error) {
	err = m.withFile(ctx, dir, name, os.O_RDONLY, func(f *vfs.File) error {
		attr, err := f.Attr(ctx)
		if err != nil {
			return err
		}
		data = make([]byte, attr.Size)
		n, err := f.ReadAt(ctx, data, 0)
		data = data[:n]
		return err
	})
	return data, err
}

// word returns the pseudo-random word at a byte offset of the stream with the given ID.
func word(id uint64, off int) uint64 {
	x := (id<<32 + uint64(off) + 1) * 0x9e3779b97f4a7c15
	return x ^ x>>29
}

// content returns the start of a stream, with the version added to each word.
func content(id, version uint64, size int) []byte {
	data := make([]byte, 0, size+8)
	for len(data) < size {
		data = binary.LittleEndian.AppendUint64(data, word(id, len(data))+version)
	}
	return data[:size]
}

// anySize returns the size of inline, mirrored or striped data.
func anySize(rng *rand.Rand) int { return 1 + rng.IntN(pick(rng, 200, 16<<10, 64<<10, 256<<10)) }
