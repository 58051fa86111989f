package cluster

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/scrape"
)

// Gateway is a "cfs nfs", cfs-s3 or "cfs mgmt" process of the cluster.
type Gateway struct {
	Name    string   `json:"name"`
	Addr    string   `json:"addr"`    // HOST:PORT at which it serves its clients
	Metrics string   `json:"metrics"` // HOST:PORT of /metrics; "cfs mgmt" serves them at Addr
	Args    []string `json:"args"`    // further arguments of its command, such as the exports
	Process *process `json:"process,omitempty"`
	S3      bool     `json:"s3,omitempty"` // S3 and Mgmt are false for NFS
	Mgmt    bool     `json:"mgmt,omitempty"`

	c *Cluster
}

// NFSGateway is a Gateway that serves NFS.
type NFSGateway = Gateway

// StartNFS starts an NFS gateway and returns when it serves requests. If addr is empty, the gateway
// listens on a free loopback port. args must contain an --export.
func (c *Cluster) StartNFS(ctx context.Context, name, addr string, args ...string) (*NFSGateway, error) {
	return c.addGateway(ctx, &Gateway{Name: name, Addr: addr, Args: args, c: c})
}

// StartS3 is like StartNFS for an S3 gateway. It runs the cfs-s3 that is in the directory of cfs.
func (c *Cluster) StartS3(ctx context.Context, name, addr string, args ...string) (*Gateway, error) {
	return c.addGateway(ctx, &Gateway{Name: name, Addr: addr, Args: args, S3: true, c: c})
}

// S3Binary returns the path of the cfs-s3 that belongs to a cfs binary, or an error if it is
// missing.
func S3Binary(binary string) (string, error) { return siblingBinary(binary, "cfs-s3") }

// CreateAccessKey creates an S3 access key for a user.
func (c *Cluster) CreateAccessKey(ctx context.Context, uid, gid int) (id, secret string, err error) {
	var key struct {
		ID     string `json:"access_key_id"`
		Secret string `json:"secret_access_key"`
	}
	err = c.AdminJSON(ctx, &key, "s3key", "create", "--uid", strconv.Itoa(uid), "--gid", strconv.Itoa(gid))
	return key.ID, key.Secret, err
}

func (c *Cluster) addGateway(ctx context.Context, g *Gateway) (*Gateway, error) {
	op := "start gateway " + g.Name
	switch {
	case !validGatewayName(g.Name):
		return nil, cfs.Errorf(op, cfs.Invalid, "invalid name: must be a single path element")
	case c.Gateway(g.Name) != nil:
		return nil, cfs.Errorf(op, cfs.Exists, "the name is in use")
	}
	if err := checkUnused(op, g.dir(), g.LogPath(), g.socketPath()); err != nil {
		return nil, err
	}
	if g.Addr == "" {
		if err := c.reserve(&g.Addr); err != nil {
			return nil, err
		}
	}
	role := cfs.RoleGateway
	if g.Mgmt {
		role, g.Metrics = cfs.RoleAdmin, g.Addr
	} else if err := c.reserve(&g.Metrics); err != nil {
		return nil, err
	}
	if err := os.Mkdir(g.dir(), 0o700); err != nil {
		return nil, cfs.E(op, cfs.KindOf(err), err)
	}
	c.st.Gateways = append(c.st.Gateways, g)
	if c.st.TLS {
		if err := c.Enrol(ctx, role, g.identityDir()); err != nil {
			return nil, err
		}
	}
	return g, g.Start(ctx)
}

// checkUnused returns an error if one of paths exists. The cluster's directory may contain the
// user's files, and Destroy removes a gateway's paths no matter who created them.
func checkUnused(op string, paths ...string) error {
	for _, path := range paths {
		if _, err := os.Lstat(path); err == nil {
			return cfs.Errorf(op, cfs.Exists, "%s already exists: move it away or choose another directory", path)
		}
	}
	return nil
}

func validGatewayName(name string) bool { return name != "" && !strings.ContainsRune(name, '/') }

// NFSGateway is the same as Gateway.
func (c *Cluster) NFSGateway(name string) *NFSGateway { return c.Gateway(name) }

// Gateway returns the gateway with the given name, or nil.
func (c *Cluster) Gateway(name string) *Gateway {
	for _, g := range c.st.Gateways {
		if g.Name == name {
			return g
		}
	}
	return nil
}

// Start starts a gateway that has been stopped or killed, with its old address and state.
func (g *Gateway) Start(ctx context.Context) (err error) {
	op := "start gateway " + g.Name
	if g.Process.alive() {
		return cfs.Errorf(op, cfs.Invalid, "already running")
	}
	argv, err := g.command()
	if err != nil {
		return err
	}
	argv = append(argv, "--server", strings.Join(g.c.Addrs(), ","), "--listen", g.Addr)
	security := []string{"--tls", "off"}
	if g.c.st.TLS {
		security = []string{"--identity-dir", g.identityDir()}
	}
	if g.Process, err = g.c.spawn.start(slices.Concat(argv, security, g.Args), nil, g.LogPath(), g.c.spec.Detach); err != nil {
		return err
	}
	if err := g.c.save(); err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, g.c.spec.StartTimeout)
	defer cancel()
	// The gateway serves its metrics only after its main port.
	for ; ctx.Err() == nil; time.Sleep(pollInterval) {
		if _, err := g.samples(ctx); err == nil {
			g.c.log.Info("started a gateway", "name", g.Name, "addr", g.Addr, "pid", g.Process.PID)
			return nil
		}
		if !g.Process.alive() {
			return g.Process.died(op)
		}
	}
	g.Kill()
	return cfs.Errorf(op, cfs.Timeout, "%w; last lines of its log:\n%s", ctx.Err(), Tail(g.LogPath(), 8))
}

// command returns the program and the arguments that depend on the kind of gateway.
func (g *Gateway) command() ([]string, error) {
	switch {
	case g.Mgmt:
		return []string{g.c.st.Binary, "mgmt", "--state-dir", g.StateDir(), "--socket", g.socketPath()}, nil
	case g.S3:
		binary, err := S3Binary(g.c.st.Binary)
		return []string{binary, "--metrics", g.Metrics}, err
	}
	return []string{g.c.st.Binary, "nfs", "--state-dir", g.StateDir(), "--portmap", "off", "--metrics", g.Metrics}, nil
}

// PID returns the process ID, or 0 if the gateway is not running.
func (g *Gateway) PID() int {
	if !g.Alive() {
		return 0
	}
	return g.Process.PID
}

// Alive reports whether the gateway's process is running.
func (g *Gateway) Alive() bool { return g.Process.alive() }

// Kill ends the gateway with SIGKILL and returns when it has exited.
func (g *Gateway) Kill() { g.Process.kill() }

// Stop ends the gateway with SIGTERM, or with SIGKILL if that takes too long.
func (g *Gateway) Stop() { g.Process.terminate(stopGrace) }

// Counter is like [Mount.Counter] for the gateway's metrics.
func (g *Gateway) Counter(ctx context.Context, name, label string) (float64, error) {
	samples, err := g.samples(ctx)
	if err != nil {
		return 0, err
	}
	return scrape.Sum(samples, name, label)
}

func (g *Gateway) samples(ctx context.Context) ([]scrape.Sample, error) {
	if g.Mgmt {
		return g.mgmtSamples(ctx)
	}
	return scrape.Read(ctx, g.Metrics, g.c.identityOf(g.identityDir()))
}

// LogPath returns the file with the gateway's output.
func (g *Gateway) LogPath() string { return g.dir() + ".log" }

func (g *Gateway) dir() string { return filepath.Join(g.c.spec.Dir, "gateway-"+g.Name) }

func (g *Gateway) identityDir() string { return filepath.Join(g.dir(), "identity") }

func (g *Gateway) removeFiles() error {
	return errors.Join(gone(os.RemoveAll(g.dir())), gone(os.Remove(g.LogPath())), gone(os.Remove(g.socketPath())))
}
