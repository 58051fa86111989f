package cluster

import (
	"context"
	"encoding/json"
	"errors"
	"io/fs"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/cluster/proxy"
	"github.com/claudefs/claudefs/internal/ports"
	"github.com/claudefs/claudefs/internal/scrape"
)

const (
	// conduitName is the conduit's directory in that of site A.
	conduitName = "conduit"
	// conduitStateFile, in that directory, holds a conduitState.
	conduitStateFile = "conduit.json"
	// conduitStreams counts a stream for changes and one for bulk data from each site.
	conduitStreams = 4
)

// Conduit is the cfs-conduit process between two sites.
type Conduit struct {
	state    conduitState
	dir      string
	detach   bool
	log      *slog.Logger
	spawn    *spawner
	proxies  map[string]*proxy.Proxy // by site; empty without SitesSpec.Proxies
	reserved []*ports.Reservation
}

// conduitState lets another process find the conduit.
type conduitState struct {
	Binary  string            `json:"binary"`
	Relays  map[string]string `json:"relays"` // HOST:PORT by site
	Listen  string            `json:"listen"`
	Process *process          `json:"process,omitempty"`
}

// newConduit creates the conduit's directory, ports and proxies, but does not start it.
func newConduit(spec SitesSpec) (_ *Conduit, err error) {
	binary, err := siblingBinary(spec.B.Binary, "cfs-conduit")
	if err != nil {
		removeIfEmpty(spec.A.Dir)
		return nil, err
	}
	dir := filepath.Join(spec.A.Dir, conduitName)
	if err := os.Mkdir(dir, 0o700); err != nil {
		return nil, cfs.E("create the conduit's directory", cfs.KindOf(err), err)
	}
	c := &Conduit{dir: dir, detach: spec.A.Detach, log: spec.A.Logger, spawn: newSpawner(), proxies: map[string]*proxy.Proxy{}}
	defer func() {
		if err != nil {
			err = errors.Join(err, c.destroy())
		}
	}()
	for range 3 {
		r, err := ports.Reserve()
		if err != nil {
			return nil, cfs.E("find a free port on "+loopback, cfs.KindOf(err), err)
		}
		c.reserved = append(c.reserved, r)
	}
	c.state = conduitState{
		Binary: binary, Listen: c.reserved[0].Addr,
		Relays: map[string]string{SiteA: c.reserved[1].Addr, SiteB: c.reserved[2].Addr},
	}
	if spec.Proxies {
		for site, addr := range c.state.Relays {
			p, err := proxy.New(net.JoinHostPort(loopback, "0"), addr)
			if err != nil {
				return nil, err
			}
			c.proxies[site] = p
		}
	}
	return c, nil
}

// loadConduit returns the conduit in the directory of site A, or nil if there is none.
func loadConduit(a *Cluster) (*Conduit, error) {
	c := &Conduit{dir: filepath.Join(a.Dir(), conduitName), detach: true, log: a.log}
	path := filepath.Join(c.dir, conduitStateFile)
	raw, err := readOwnFile(path)
	if errors.Is(err, fs.ErrNotExist) || errors.Is(err, syscall.ENOTDIR) {
		return nil, nil
	}
	if err != nil {
		return nil, cfs.E("read "+path, cfs.KindOf(err), err)
	}
	if err := json.Unmarshal(raw, &c.state); err != nil {
		return nil, cfs.E("read "+path, cfs.Corrupt, err)
	}
	c.spawn = newSpawner()
	return c, nil
}

// ServerArgs returns the flags of "cfs server" that connect a site to the conduit.
func (c *Conduit) ServerArgs(site string) []string {
	target := c.state.Relays[site]
	if p := c.proxies[site]; p != nil {
		target = p.Addr()
	}
	return []string{"--site-id", site, "--replication-target", target}
}

// Token returns the token with which a site is admitted to the conduit.
func (c *Conduit) Token(ctx context.Context, site string) (string, error) {
	out, err := runCommand(ctx, "cfs-conduit token", []string{c.state.Binary, "token", site, "--state-dir", c.dir})
	return strings.TrimSpace(out), err
}

// Start starts a conduit that is not running, and returns when it serves requests.
func (c *Conduit) Start(ctx context.Context) (err error) {
	const op = "start the conduit"
	if c.state.Process.alive() {
		return cfs.Errorf(op, cfs.Invalid, "already running")
	}
	admit := func(site string) string { return site + strings.TrimPrefix(c.state.Relays[site], loopback) }
	argv := []string{
		c.state.Binary, "--site-local", admit(SiteA), "--site-remote", admit(SiteB),
		"--listen", c.state.Listen, "--bind", loopback, "--state-dir", c.dir,
	}
	if c.state.Process, err = c.spawn.start(argv, nil, c.LogPath(), c.detach); err != nil {
		return err
	}
	if err := writeJSON(filepath.Join(c.dir, conduitStateFile), c.state); err != nil {
		return err
	}
	if err := c.awaitMetrics(ctx, op, func(map[string]float64) bool { return true }); err != nil {
		c.state.Process.kill()
		return err
	}
	c.log.Info("started the conduit", "pid", c.state.Process.PID)
	return nil
}

// WaitConnected waits until both sites have all their streams to the conduit.
func (c *Conduit) WaitConnected(ctx context.Context) error {
	return c.awaitMetrics(ctx, "wait for the sites to connect", func(sums map[string]float64) bool {
		return sums["claudefs_conduit_connected"] == conduitStreams
	})
}

// awaitMetrics polls the conduit until it responds with metrics that satisfy ready.
func (c *Conduit) awaitMetrics(ctx context.Context, op string, ready func(sums map[string]float64) bool) error {
	ctx, cancel := context.WithTimeout(ctx, DefaultStartTimeout)
	defer cancel()
	for ; ctx.Err() == nil; time.Sleep(pollInterval) {
		if samples, err := scrape.Read(ctx, c.state.Listen, ""); err == nil && ready(scrape.Sums(samples)) {
			return nil
		}
		if !c.state.Process.alive() {
			return c.state.Process.died(op)
		}
	}
	return cfs.Errorf(op, cfs.Timeout, "%w; last lines of the conduit's log:\n%s", ctx.Err(), Tail(c.LogPath(), 8))
}

// Kill ends the conduit with SIGKILL and returns when it has exited.
func (c *Conduit) Kill() {
	c.state.Process.kill()
	c.log.Info("killed the conduit")
}

// Pause stops the conduit with SIGSTOP. Its connections stay open.
func (c *Conduit) Pause() {
	c.state.Process.pause()
	c.log.Info("paused the conduit")
}

// Resume continues a paused conduit.
func (c *Conduit) Resume() {
	c.state.Process.signal(syscall.SIGCONT)
	c.log.Info("resumed the conduit")
}

// Proxy returns the proxy between a site and the conduit, or nil without SitesSpec.Proxies.
func (c *Conduit) Proxy(site string) *proxy.Proxy { return c.proxies[site] }

// SetDelay sets the one-way delay from site to site. It has no effect without SitesSpec.Proxies.
func (c *Conduit) SetDelay(d time.Duration) {
	for _, p := range c.proxies {
		p.SetDelay(d/2, d/2)
	}
}

// LogPath returns the file with the conduit's output.
func (c *Conduit) LogPath() string { return filepath.Join(c.dir, "conduit.log") }

func (c *Conduit) destroy() error {
	c.state.Process.kill()
	for _, p := range c.proxies {
		p.Close()
	}
	for _, r := range c.reserved {
		r.Release()
	}
	c.spawn.close()
	err := gone(os.RemoveAll(c.dir))
	removeIfEmpty(filepath.Dir(c.dir))
	return err
}

// removeIfEmpty removes a cluster's directory if it can. The user may have other files in it, or
// may have chosen a symbolic link, a mount point or a shared directory.
func removeIfEmpty(dir string) {
	_ = syscall.Rmdir(dir) // os.Remove would unlink a symbolic link.
}
