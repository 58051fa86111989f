package testcluster

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/claudefs/claudefs/admin"
	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/sim/simhost"
	"github.com/claudefs/claudefs/node"
)

// timeout limits each step of starting and stopping.
const timeout = 2 * time.Minute

// Options describe a cluster. The zero value is one real server without TLS.
type Options struct {
	World       *simhost.World // nil means real sockets and files
	Name        string         // the cluster ID; the default is "test"
	Servers     int            // the default is 1
	Devices     int            // of each server; the default is 2
	DeviceBytes int64          // the default is 128 MiB
	TLS         bool
	// Networks gives simulated servers the extra networks of package simnet for their shards.
	Networks bool
	// Configure, if set, adjusts each server before its first start.
	Configure func(*node.Config)
}

// Cluster is a running cluster.
type Cluster struct {
	Options Options
	Addrs   []string  // of the seed nodes
	Servers []*Server // by node ID, from 1
	Admin   *admin.Client
	// AdminHost is the host that Admin runs on.
	AdminHost *Host

	log      *slog.Logger
	mu       sync.Mutex
	cleanups []func() error
}

// New starts a cluster that stops when the test ends.
func New(t testing.TB, opt Options) *Cluster {
	t.Helper()
	c, err := Start(t.Context(), opt)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := c.Close(); err != nil {
			t.Error(err)
		}
	})
	return c
}

// Start starts a cluster, and waits until it is healthy and writes in its full layout.
func Start(ctx context.Context, opt Options) (*Cluster, error) {
	opt.Name, opt.Servers = cmp.Or(opt.Name, "test"), cmp.Or(opt.Servers, 1)
	opt.Devices, opt.DeviceBytes = cmp.Or(opt.Devices, 2), cmp.Or(opt.DeviceBytes, 128<<20)
	c := &Cluster{Options: opt, log: slog.New(slog.DiscardHandler)}
	if opt.World != nil {
		c.log = opt.World.Log
	}
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	if err := c.start(ctx); err != nil {
		return nil, errors.Join(fmt.Errorf("start cluster %s: %w", opt.Name, err), c.Close())
	}
	return c, nil
}

func (c *Cluster) start(ctx context.Context) error {
	for range c.Options.Servers {
		s, err := c.newServer()
		if err != nil {
			return err
		}
		c.Addrs = append(c.Addrs, s.Config.Listen)
	}
	for _, s := range c.Servers {
		s.Config.Seeds = c.Addrs
		if s.Config.TLS {
			s.Config.BootstrapToken = cmp.Or(s.Config.BootstrapToken, "the secret of "+c.Options.Name)
		}
		s.Start()
	}
	for _, s := range c.Servers {
		if _, err := s.Node(ctx); err != nil {
			return err
		}
	}
	if err := c.connectAdmin(ctx); err != nil {
		return err
	}
	_, err := c.Await(ctx, func(s *admin.Status) bool {
		return s.Health.State == admin.Healthy && len(s.Devices) == c.Options.Servers*c.Options.Devices && s.Layout.Current == s.Layout.Geometry
	})
	return err
}

// connectAdmin enrols an administrator, with a token that it gets on the first server's socket.
func (c *Cluster) connectAdmin(ctx context.Context) error {
	first := c.Servers[0]
	local, err := admin.New(admin.Config{Servers: []string{first.Socket()}, Network: first.Network(), Timeout: timeout})
	if err != nil {
		return err
	}
	defer local.Close()
	c.Admin = local
	for ; ; time.Sleep(10 * time.Millisecond) { // The leader records the CA soon after its election.
		if c.AdminHost, err = c.Enrol(ctx, cfs.RoleAdmin); err == nil {
			break
		} else if ctx.Err() != nil {
			return err
		}
	}
	if c.Admin, err = admin.New(c.AdminHost.AdminConfig()); err == nil {
		c.atClose(c.Admin.Close)
	}
	return err
}

// Join adds a server that is not a voter, and waits until it serves.
func (c *Cluster) Join(ctx context.Context) (*Server, error) {
	token, err := c.token(ctx, cfs.RoleStorage)
	if err != nil {
		return nil, err
	}
	s, err := c.newServer()
	if err != nil {
		return nil, err
	}
	s.Config.Join, s.Config.Token = c.Addrs, token
	s.Start()
	_, err = s.Node(ctx)
	return s, err
}

// Await returns the first status that ok accepts, or an error when ctx ends.
func (c *Cluster) Await(ctx context.Context, ok func(*admin.Status) bool) (*admin.Status, error) {
	var last any = "no response"
	for pause := 10 * time.Millisecond; ; pause = min(pause+pause/8, time.Second) {
		switch s, err := c.Admin.Status(ctx); {
		case ctx.Err() != nil:
			return nil, fmt.Errorf("cluster %s did not reach the expected state: %v", c.Options.Name, last)
		case err != nil:
			last = err
		case ok(s):
			return s, nil
		default:
			last = fmt.Sprintf("%s %q", s.Health.State, s.Health.Problems)
		}
		time.Sleep(pause)
	}
}

// Leader waits until a server responds as the leader.
func (c *Cluster) Leader(ctx context.Context) (*Server, error) {
	s, err := c.Await(ctx, func(s *admin.Status) bool { return s.Leader != 0 && s.Leader == s.AnsweredBy })
	if err != nil {
		return nil, err
	}
	return c.Servers[s.Leader-1], nil
}

func (c *Cluster) atClose(fn func() error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.cleanups = append(c.cleanups, fn)
}

// Close stops the servers and removes their files. It reports a server that has failed.
func (c *Cluster) Close() (err error) {
	for _, fn := range slices.Backward(c.cleanups) {
		err = errors.Join(err, fn())
	}
	c.cleanups = nil
	return err
}
