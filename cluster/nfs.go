package cluster

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/scrape"
)

// NFSGateway is a "cfs nfs" process of the cluster.
type NFSGateway struct {
	Name    string   `json:"name"`
	Addr    string   `json:"addr"`    // HOST:PORT of NFS, MOUNT and NLM
	Metrics string   `json:"metrics"` // HOST:PORT of /metrics
	Args    []string `json:"args"`    // further arguments of "cfs nfs", such as the exports
	Process *process `json:"process,omitempty"`

	c *Cluster
}

// StartNFS starts an NFS gateway and returns when it serves requests. If addr is empty, the gateway
// listens on a free loopback port. args must contain an --export.
func (c *Cluster) StartNFS(ctx context.Context, name, addr string, args ...string) (*NFSGateway, error) {
	op := "start NFS gateway " + name
	switch {
	case !validGatewayName(name):
		return nil, cfs.Errorf(op, cfs.Invalid, "invalid name: must be a single path element")
	case c.NFSGateway(name) != nil:
		return nil, cfs.Errorf(op, cfs.Exists, "the name is in use")
	}
	g := &NFSGateway{Name: name, Addr: addr, Args: args, c: c}
	if addr == "" {
		if err := c.reserve(&g.Addr); err != nil {
			return nil, err
		}
	}
	if err := c.reserve(&g.Metrics); err != nil {
		return nil, err
	}
	if err := os.Mkdir(g.dir(), 0o700); err != nil {
		return nil, cfs.E(op, cfs.KindOf(err), err)
	}
	c.st.Gateways = append(c.st.Gateways, g)
	if c.st.TLS {
		if err := c.Enrol(ctx, cfs.RoleGateway, g.identityDir()); err != nil {
			return nil, err
		}
	}
	return g, g.Start(ctx)
}

func validGatewayName(name string) bool { return name != "" && !strings.ContainsRune(name, '/') }

// NFSGateway returns the gateway with the given name, or nil.
func (c *Cluster) NFSGateway(name string) *NFSGateway {
	for _, g := range c.st.Gateways {
		if g.Name == name {
			return g
		}
	}
	return nil
}

// Start starts a gateway that has been stopped or killed, with its old address and state.
func (g *NFSGateway) Start(ctx context.Context) (err error) {
	op := "start NFS gateway " + g.Name
	if g.Process.alive() {
		return cfs.Errorf(op, cfs.Invalid, "already running")
	}
	argv := []string{
		g.c.st.Binary, "nfs", "--server", strings.Join(g.c.Addrs(), ","), "--listen", g.Addr,
		"--metrics", g.Metrics, "--state-dir", filepath.Join(g.dir(), "state"), "--portmap", "off",
	}
	security := []string{"--tls", "off"}
	if g.c.st.TLS {
		security = []string{"--identity-dir", g.identityDir()}
	}
	death := syscall.SIGKILL
	if g.c.spec.Detach {
		death = 0
	}
	if g.Process, err = g.c.spawn.start(slices.Concat(argv, security, g.Args), nil, g.LogPath(), death); err != nil {
		return err
	}
	if err := g.c.save(); err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, g.c.spec.StartTimeout)
	defer cancel()
	// The gateway serves its metrics only after the NFS port.
	for ; ctx.Err() == nil; time.Sleep(pollInterval) {
		if _, err := g.Counter(ctx, "claudefs_build_info", ""); err == nil {
			g.c.log.Info("started an NFS gateway", "name", g.Name, "addr", g.Addr, "pid", g.Process.PID)
			return nil
		}
		if !g.Process.alive() {
			return g.Process.died(op)
		}
	}
	g.Kill()
	return cfs.Errorf(op, cfs.Timeout, "%w; last lines of its log:\n%s", ctx.Err(), Tail(g.LogPath(), 8))
}

// Alive reports whether the gateway's process is running.
func (g *NFSGateway) Alive() bool { return g.Process.alive() }

// Kill ends the gateway with SIGKILL and returns when it has exited.
func (g *NFSGateway) Kill() { g.Process.kill() }

// Stop ends the gateway with SIGTERM, or with SIGKILL if that takes too long.
func (g *NFSGateway) Stop() { g.Process.terminate(stopGrace) }

// Counter is like [Mount.Counter] for the gateway's metrics.
func (g *NFSGateway) Counter(ctx context.Context, name, label string) (float64, error) {
	samples, err := scrape.Read(ctx, g.Metrics, g.c.identityOf(g.identityDir()))
	if err != nil {
		return 0, err
	}
	return scrape.Sum(samples, name, label)
}

// LogPath returns the file with the gateway's output.
func (g *NFSGateway) LogPath() string { return g.dir() + ".log" }

func (g *NFSGateway) dir() string { return filepath.Join(g.c.spec.Dir, "gateway-"+g.Name) }

func (g *NFSGateway) identityDir() string { return filepath.Join(g.dir(), "identity") }

func (g *NFSGateway) removeFiles() error {
	return errors.Join(gone(os.RemoveAll(g.dir())), gone(os.Remove(g.LogPath())))
}
