package testcluster

import (
	"cmp"
	"context"
	"errors"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/claudefs/claudefs/admin"
	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client"
	"github.com/claudefs/claudefs/identity"
	"github.com/claudefs/claudefs/internal/ports"
	"github.com/claudefs/claudefs/internal/sim/simhost"
	"github.com/claudefs/claudefs/pki"
	"github.com/claudefs/claudefs/wire"
)

// Host is where a server or a client runs: a simulated machine, or a temporary directory.
type Host struct {
	Machine *simhost.Machine // nil if the host is real
	Dir     string
	TLS     *wire.TLS // set by Enrol, if the cluster uses TLS

	cluster *Cluster
	boot    func() int64
}

func (c *Cluster) newHost() (*Host, error) {
	if w := c.Options.World; w != nil {
		m := w.NewMachine()
		return &Host{Machine: m, Dir: m.Dir, cluster: c, boot: simhost.Boot}, nil
	}
	dir, err := os.MkdirTemp("", "cfs-test")
	c.atClose(func() error { return os.RemoveAll(dir) })
	return &Host{Dir: dir, cluster: c}, err
}

// Network returns the value for the Network field of a configuration.
func (h *Host) Network() wire.Network {
	if h.Machine == nil {
		return nil
	}
	return h.Machine.Network()
}

// AddDevice attaches a blank device of the cluster's device size, and returns its path.
func (h *Host) AddDevice() (string, error) {
	size := h.cluster.Options.DeviceBytes
	if h.Machine != nil {
		return h.Machine.AddDevice(size), nil
	}
	f, err := os.CreateTemp(h.Dir, "device-")
	if err != nil {
		return "", err
	}
	return f.Name(), errors.Join(f.Truncate(size), f.Close())
}

// reserveAddr returns an address that stays free while its server is down.
func (h *Host) reserveAddr() (string, error) {
	if h.Machine != nil {
		return h.Machine.IP + ":9400", nil
	}
	r, err := ports.Reserve()
	if err != nil {
		return "", err
	}
	h.cluster.atClose(func() error { r.Release(); return nil })
	return r.Addr, nil
}

// token returns an enrolment token, or "" if the cluster has no TLS.
func (c *Cluster) token(ctx context.Context, role cfs.Role) (string, error) {
	if !c.Options.TLS {
		return "", nil
	}
	// A command is sent only once, so it fails on a connection that a restart has just closed. A
	// query replaces that connection.
	if _, err := c.Admin.Tokens(ctx); err != nil {
		return "", err
	}
	token, err := c.Admin.CreateToken(ctx, role, time.Hour)
	if err != nil {
		return "", err
	}
	return token.Token, nil
}

// Enrol returns a new host that may connect with the given role.
func (c *Cluster) Enrol(ctx context.Context, role cfs.Role) (*Host, error) {
	token, err := c.token(ctx, role)
	if err != nil {
		return nil, err
	}
	return c.EnrolWith(ctx, token)
}

// EnrolWith returns a new host that has enrolled with a token, unless that is empty.
func (c *Cluster) EnrolWith(ctx context.Context, token string) (*Host, error) {
	h, err := c.newHost()
	if err != nil || token == "" {
		return h, err
	}
	store, err := pki.OpenStore(filepath.Join(h.Dir, "identity"))
	if err != nil {
		return nil, err
	}
	err = identity.Enrol(ctx, identity.Enrolment{Store: store, Servers: c.Addrs, Token: token, Name: h.name(), Network: h.Network()})
	h.TLS = identity.TLS(store)
	return h, err
}

func (h *Host) name() string { return filepath.Base(h.Dir) }

// AdminConfig returns the configuration of an administrator on h.
func (h *Host) AdminConfig() admin.Config {
	return admin.Config{Servers: h.cluster.Addrs, TLS: h.TLS, Network: h.Network()}
}

// ClientConfig completes cfg for a client on h.
func (h *Host) ClientConfig(cfg client.Config) client.Config {
	c := h.cluster
	cfg.Servers, cfg.ClusterID, cfg.TLS, cfg.Network, cfg.Boot = c.Addrs, c.Options.Name, h.TLS, h.Network(), h.boot
	cfg.Name = cmp.Or(cfg.Name, h.name())
	cfg.Logger = cmp.Or(cfg.Logger, c.log.With("at", cfg.Name))
	return cfg
}

// Client is a client and its host.
type Client struct {
	*client.Client
	Host *Host
}

// NewClient connects a client on a new host. It is closed when the test ends.
func (c *Cluster) NewClient(t testing.TB, cfg client.Config) *Client {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), timeout)
	defer cancel()
	h, err := c.Enrol(ctx, cfs.RoleClient)
	if err != nil {
		t.Fatal(err)
	}
	return h.NewClient(t, cfg)
}

// NewClient connects a client on the host. It is closed when the test ends.
func (h *Host) NewClient(t testing.TB, cfg client.Config) *Client {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), timeout)
	defer cancel()
	cl, err := client.New(ctx, h.ClientConfig(cfg))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		ctx, cancel := context.WithTimeout(context.Background(), 10*time.Second)
		defer cancel()
		_ = cl.Close(ctx) // The test may have closed it, or left the cluster without a quorum.
	})
	return &Client{cl, h}
}
