package sim

import (
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"os"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client"
	"github.com/claudefs/claudefs/fuse"
	"github.com/claudefs/claudefs/internal/clientsize"
	"github.com/claudefs/claudefs/internal/optrace"
	"github.com/claudefs/claudefs/internal/sim/simhost"
	"github.com/claudefs/claudefs/internal/sim/simkernel"
	"github.com/claudefs/claudefs/internal/testkit/testcluster"
	"github.com/claudefs/claudefs/vfs"
)

var root cfs.Cred

// The memory of a client's machine, in bytes.
const smallClient, largeClient = 256 << 20, 16 << 30

// mount is a client on its own machine.
type mount struct {
	fileSystem
	kernel  *simkernel.Kernel // nil for a program that links the library
	site    *site
	name    string
	client  *client.Client
	machine *simhost.Machine
	session cfs.SessionID // the first one
	crashed atomic.Bool
	losses  lossRecord
	// staysStopped is set if nothing clears its losses after a failed step.
	staysStopped bool
	lastJob      *orderJob // runs just before the fault "client crash"; may be nil
	clockJump    atomic.Int64
}

func (s *site) newMount() *mount { return s.newMountWith(client.Config{}) }

func (s *site) newMountWith(cfg client.Config) *mount { return s.mountOn(s.NewClient, cfg) }

// connector starts a client on a host.
type connector func(testing.TB, client.Config) *testcluster.Client

// through returns a connector for clients whose requests pass a proxy.
func (s *site) through(proxy *testcluster.Proxy) connector {
	return func(t testing.TB, cfg client.Config) *testcluster.Client {
		cfg = proxy.Direct.ClientConfig(cfg)
		cfg.Network = proxy
		c, err := client.New(within(callTimeout), cfg)
		s.must(err)
		t.Cleanup(func() { s.must(c.Close(within(callTimeout))) })
		return &testcluster.Client{Client: c, Host: proxy.Direct}
	}
}

// connect returns a mount without a file system. The plan's machine sets its default windows.
func (s *site) connect(start connector, cfg client.Config) *mount {
	m := &mount{site: s, name: fmt.Sprint(s.name, "/client-", len(s.world.Machines())+1)}
	cfg.Name = m.name
	cfg.ClockJump = func() time.Duration { return time.Duration(m.clockJump.Load()) }
	log := cmp.Or(cfg.Logger, s.world.Log.With("at", m.name))
	cfg.Logger = slog.New(slog.NewMultiHandler(lossWatcher{lossRecord: &m.losses}, log.Handler()))
	if w := clientsize.For(cmp.Or(s.ClientMemory, smallClient), 4); cfg.MemoryBytes == 0 {
		cfg.MemoryBytes, cfg.ReadBytes, cfg.InFlightBytes, cfg.Connections = w.WriteBytes, w.ReadBytes, w.InFlightBytes, w.Connections
	}
	c := start(s.t, cfg)
	m.client, m.machine, m.session = c.Client, c.Host.Machine, c.Session()
	add(&s.mu, &s.mounts, m)
	return m
}

// mountOn completes cfg with the defaults of "cfs mount" and the plan's options, and mounts.
func (s *site) mountOn(start connector, cfg client.Config) *mount {
	cfg.WriteBehind, cfg.Strict, cfg.CacheTTL = s.WriteBehind, s.Strict, client.DefaultCacheTTL
	if s.Library {
		cfg.MemoryBytes = cmp.Or(cfg.MemoryBytes, client.MinMemoryBytes) // and no stripe cache
		m := s.connect(start, cfg)
		fs, err := vfs.New(within(callTimeout), m.client, vfs.Export{Squash: vfs.SquashNone})
		s.must(err)
		s.t.Cleanup(func() { _ = fs.Close(within(time.Second)) }) // The run may have left it cut off.
		m.fileSystem = s.audit.wrap(libraryFS{fs, m.client})
		return m
	}
	cfg.BlockThreads, cfg.Traces = true, optrace.New(0, 64)
	m := s.connect(start, cfg)
	log := s.world.Log.With("at", m.name)
	kernel := simkernel.Config{
		Seed: s.Seed + uint64(m.session)<<32, Old: s.OldKernel, Logger: log,
		RequestTime: s.RequestTime, RequestDelay: s.RequestDelay, ReplyDelay: s.ReplyDelay,
	}
	if !s.ExposeKnownFaults {
		kernel.OnMissedTruncation = func() { s.allow(missedTruncation) }
		kernel.OnWrongRefusal = func() { s.allow(wrongRefusal) }
	}
	m.kernel = simkernel.New(kernel)
	options := fuse.Options{Strict: s.Strict, CommitOnClose: s.CommitOnClose}
	s.must(fuse.Simulate(fuse.Config{Client: m.client, Options: options, Logger: log}, m.kernel))
	s.t.Cleanup(m.kernel.Unmount)
	m.fileSystem = s.audit.wrap(kernelFS{m.kernel})
	return m
}

// crash ends the client after stop has stopped its machine.
func (m *mount) crash(stop func()) {
	m.crashed.Store(true)
	stop()
	if m.kernel != nil {
		m.kernel.Unmount()
	}
	_ = m.client.Close(within(0)) // It cannot reach the cluster any more.
}

// interrupted reports whether the mount has crashed or lost a session.
func (m *mount) interrupted() bool { return m.crashed.Load() || m.client.Session() != m.session }

// mkdir creates a directory durably, before any fault.
func (m *mount) mkdir(parent cfs.Ino, name string) cfs.Ino {
	made, err := m.Mkdir(within(callTimeout), root, parent, name, 0o755)
	m.site.must(err)
	m.site.must(m.SyncDir(within(callTimeout), parent))
	return made
}

// withFile opens or creates a file, calls fn, and closes the file.
func (m *mount) withFile(ctx context.Context, dir cfs.Ino, name string, flags int, fn func(openFile) error) error {
	f, err := m.OpenAt(ctx, root, dir, name, flags)
	if err != nil {
		return err
	}
	return errors.Join(fn(f), f.Close(ctx))
}

// writeFile creates a file if necessary, writes data at its start, and syncs it.
func (m *mount) writeFile(ctx context.Context, dir cfs.Ino, name string, flags int, data []byte) error {
	return m.writeFileAs(ctx, root, dir, name, flags, data)
}

func (m *mount) writeFileAs(ctx context.Context, cred cfs.Cred, dir cfs.Ino, name string, flags int, data []byte) error {
	f, err := m.OpenAt(ctx, cred, dir, name, os.O_WRONLY|os.O_CREATE|flags)
	if err != nil {
		return err
	}
	if _, err = f.WriteAt(ctx, data, 0); err == nil {
		err = f.Sync(ctx)
	}
	return errors.Join(err, f.Close(ctx))
}

// writeAndClose is like writeFile, but does not sync.
func (m *mount) writeAndClose(ctx context.Context, dir cfs.Ino, name string, data []byte) error {
	return m.withFile(ctx, dir, name, os.O_WRONLY|os.O_CREATE, func(f openFile) error {
		_, err := f.WriteAt(ctx, data, 0)
		return err
	})
}

// list returns the sorted names in a directory.
func (m *mount) list(ctx context.Context, dir cfs.Ino) (names []string, _ error) {
	entries, err := m.ReadDir(ctx, root, dir)
	for _, e := range entries {
		names = append(names, e.Name)
	}
	slices.Sort(names)
	return names, err
}

func (m *mount) resolve(ctx context.Context, path string) (a cfs.Attr, err error) {
	a.Ino = cfs.RootIno
	for name := range strings.SplitSeq(path, "/") {
		if name != "" && err == nil {
			a, err = m.Lookup(ctx, root, a.Ino, name)
		}
	}
	return a, err
}

func (m *mount) readFile(ctx context.Context, dir cfs.Ino, name string) (data []byte, err error) {
	err = m.withFile(ctx, dir, name, os.O_RDONLY, func(f openFile) error {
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
