package sim

import (
	"errors"
	"os"
	"path"
	"strings"
	"testing"
	"time"

	"github.com/claudefs/claudefs/admin"
	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client"
	"github.com/claudefs/claudefs/test/internal/patience"
	"github.com/claudefs/claudefs/vfs"
)

const (
	// hungCall ends a call of a client that would wait for ever.
	hungCall = 10 * time.Minute
	// usefulShare is the share of its capacity that an overloaded client keeps.
	usefulShare = 0.8
)

// checkPatience compares a client with its rows in the manual. start enrols one machine, and
// returns it with the calls of a program that works in the directory /top.
func checkPatience(t *testing.T, name patience.Client, top string, start func(*run) (*mount, patience.Call)) {
	p := threeServers()
	p.TLS, p.Mounts = true, 2 // A rate limit applies to a key.
	simulate(t, p, func(r *run) {
		s := r.sites[0]
		s.steady[0].mkdir(cfs.RootIno, top)
		time.Sleep(time.Second) // The machine's key must be the newest.
		machine, call := start(r)
		key, program := s.newestKey(0), patience.NewProgram(name, call)
		s.populate(top, program)

		patience.Disrupt(r.t, patience.Election, func() {
			leader, _ := s.leader()
			leader.CutPower()
			time.Sleep(10 * time.Second)
			leader.Start()
		}, program)
		s.awaitHealthy()
		// Both kinds of outage count for the cell: silence, and refused connections.
		patience.Disrupt(r.t, patience.Outage, func() {
			defer r.world.Isolate(machine.machine)()
			time.Sleep(patience.OutageTime)
		}, program)
		patience.Disrupt(r.t, patience.Outage, func() {
			for _, server := range s.Servers {
				server.Kill()
			}
			time.Sleep(patience.OutageTime)
			for _, server := range s.Servers {
				server.Start()
			}
		}, program)
		s.awaitHealthy()
		s.succeeds(s.Admin.SetClientLimit(within(callTimeout), admin.ClientLimit{Key: key, Limit: admin.RateLimit{Ops: patience.LimitOps}}))
		time.Sleep(2 * time.Second) // The limit reaches the client.
		patience.Saturate(r.t, usefulShare, program)
		patience.Check(r.t, program)
	})
}

// populate creates a program's files through a client that then leaves, and so holds no lease.
func (s *site) populate(top string, program *patience.Program) {
	ctx, m := within(hungCall), s.connect(s.NewClient, client.Config{WriteBehind: true})
	fs, err := vfs.New(ctx, m.client, vfs.Export{Squash: vfs.SquashNone})
	s.must(err)
	m.fileSystem = libraryFS{fs, m.client}
	dirs := map[string]cfs.Ino{".": s.inoAt("/" + top)}
	patience.Populate(s.t, func(name string) (err error) {
		dirs[name], err = m.Mkdir(ctx, root, dirs[path.Dir(name)], path.Base(name), 0o755)
		return err
	}, func(name string) error {
		return m.writeAndClose(ctx, dirs[path.Dir(name)], path.Base(name), []byte(patience.Content))
	}, program)
	s.must(errors.Join(fs.Close(ctx), m.client.Close(ctx)))
}

// wantPatienceContent returns the error of a read, which includes wrong data.
func wantPatienceContent(data []byte, err error) error {
	if err == nil && string(data) != patience.Content {
		return errWrongContent
	}
	return err
}

// callsBelow returns the calls of a program that works in the directory /top.
func (m *mount) callsBelow(top string) patience.Call {
	return func(kind patience.Kind, name string) error {
		ctx := within(hungCall)
		dir, err := m.resolve(ctx, top+"/"+path.Dir(name))
		switch {
		case err != nil:
			return err
		case kind == patience.Read:
			return wantPatienceContent(m.readFile(ctx, dir.Ino, path.Base(name)))
		default:
			return m.writeFile(ctx, dir.Ino, path.Base(name), os.O_TRUNC, []byte(patience.Content))
		}
	}
}

func (s *site) enrolledClient() connector {
	h, err := s.Enrol(within(callTimeout), cfs.RoleClient)
	s.must(err)
	return h.NewClient
}

func TestPatienceOfMount(t *testing.T) {
	checkPatience(t, patience.Mount, "data", func(r *run) (*mount, patience.Call) {
		m := r.sites[0].mountOn(r.sites[0].enrolledClient(), client.Config{})
		return m, m.callsBelow("data")
	})
}

// Package sdk dials real sockets, so this test has the layer below it, with the SDK's defaults.
func TestPatienceOfSDK(t *testing.T) {
	checkPatience(t, patience.SDK, "data", func(r *run) (*mount, patience.Call) {
		m := r.sites[0].connect(r.sites[0].enrolledClient(), client.Config{})
		fs, err := vfs.New(within(callTimeout), m.client, vfs.Export{Sync: true, Squash: vfs.SquashNone})
		r.must(err)
		r.t.Cleanup(func() { r.must(fs.Close(within(callTimeout))) })
		m.fileSystem = libraryFS{fs, m.client}
		return m, m.callsBelow("data")
	})
}

func TestPatienceOfNFSv3(t *testing.T) {
	checkPatience(t, patience.NFS3, "nfs", func(r *run) (*mount, patience.Call) {
		g := serveNFS(r, r.sites[0].newGateway())
		m := newHardMount(g)
		return g.mount, func(kind patience.Kind, name string) error {
			ctx, names := within(hungCall), strings.Split(name, "/")
			if kind == patience.Read {
				return wantPatienceContent(m.readFile(ctx, names))
			}
			return m.writeFile(ctx, names, []byte(patience.Content))
		}
	})
}
