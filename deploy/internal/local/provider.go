package local

import (
	"cmp"
	"context"
	"errors"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/deploy/internal/provider"
	"github.com/claudefs/claudefs/deploy/internal/topology"
)

// The defaults of Config.
const (
	DefaultDelay      = 10 * time.Millisecond
	DefaultDriveBytes = 2 << 30
)

// The names of the files. The package comment shows the tree.
const (
	stateName   = "cfs-dev-cluster"
	reportsName = "reports" // belongs to cfs-dev, and survives Remove
	binName     = "bin"
	hostsName   = "hosts"
	logsName    = "logs"
	rootName    = "root"
	socketName  = "init.sock"
	initLogName = "init.log"
)

// innerDir is the path of Config.Dir in the lab and on the orchestrator.
const (
	innerDir   = "/lab"
	innerState = innerDir + "/" + stateName
)

// Config describes a local cluster. Delay, DriveBytes and Env are fixed when the cluster is
// created.
type Config struct {
	Dir  string // the directory for the cluster's files
	Name string // the cluster's name
	// BinDir holds the programs of ClaudeFS. The default is the directory of the executable.
	BinDir string
	// Delay is the one-way delay between the sites. Zero selects DefaultDelay.
	Delay time.Duration
	// DriveBytes is the size of each storage host's device. Zero selects DefaultDriveBytes.
	DriveBytes int64
	// Env holds additional NAME=VALUE pairs for every command and service.
	Env []string
}

// settings is the part of Config that the lab keeps.
type settings struct {
	Name       string
	Delay      time.Duration
	DriveBytes int64
	Env        []string
}

// Provider implements the interfaces of provider.Provider.
type Provider struct {
	cfg   Config
	state string // the subdirectory of cfg.Dir
}

// Parts returns p as the implementation of each interface of a provider.
func (p *Provider) Parts() provider.Provider {
	return provider.Provider{Lifecycle: p, Fleet: p, Store: p}
}

// validName matches the names of clusters, nodes and services, which become file names.
var validName = regexp.MustCompile(`^[a-zA-Z0-9][a-zA-Z0-9_-]{0,62}$`)

func checkName(what, name string) error {
	if validName.MatchString(name) {
		return nil
	}
	return cfs.Errorf("check a name", cfs.Invalid, `invalid %s name %q: want up to 63 letters, digits, "-" and "_"`, what, name)
}

// New returns a Provider. It does not create anything.
func New(_ context.Context, cfg Config) (*Provider, error) {
	const op = "open the local cluster"
	if err := checkName("cluster", cfg.Name); err != nil {
		return nil, err
	}
	for _, pair := range cfg.Env {
		if strings.IndexByte(pair, '=') < 1 {
			return nil, cfs.Errorf(op, cfs.Invalid, "invalid variable %q: want NAME=VALUE", pair)
		}
	}
	switch {
	case cfg.Dir == "":
		return nil, cfs.Errorf(op, cfs.Invalid, "no directory given")
	case cfg.Delay < 0:
		return nil, cfs.Errorf(op, cfs.Invalid, "invalid delay %v: must not be negative", cfg.Delay)
	case cfg.DriveBytes < 0:
		return nil, cfs.Errorf(op, cfs.Invalid, "invalid drive size %d: must not be negative", cfg.DriveBytes)
	case os.Geteuid() != 0:
		return nil, cfs.Errorf(op, cfs.Permission, "the local provider needs root, because it creates namespaces and mounts")
	}
	exe, err := os.Executable()
	if err == nil {
		cfg.Dir, err = filepath.Abs(cfg.Dir)
	}
	if err != nil {
		return nil, cfs.E(op, cfs.KindOf(err), err)
	}
	cfg.BinDir = cmp.Or(cfg.BinDir, filepath.Dir(exe))
	return &Provider{cfg: cfg, state: filepath.Join(cfg.Dir, stateName)}, nil
}

// call sends a request to the lab. If no lab runs, the error is of the kind cfs.NotFound.
func (p *Provider) call(ctx context.Context, req request) (response, error) {
	req.Cluster = p.cfg.Name
	resp, err := call(ctx, p.state, req)
	if errors.Is(err, errNotRunning) {
		err = cfs.Errorf("find the cluster", cfs.NotFound, "cluster %s is not running in %s", p.cfg.Name, p.cfg.Dir)
	}
	return resp, err
}

// List implements provider.Fleet.
func (p *Provider) List(ctx context.Context) ([]provider.Instance, error) {
	resp, err := p.call(ctx, request{Op: opList})
	if errors.Is(err, cfs.NotFound) {
		return nil, nil
	}
	return resp.Instances, err
}

// Create implements provider.Fleet. The instance has booted when it returns.
func (p *Provider) Create(ctx context.Context, node topology.Node) (provider.Instance, error) {
	resp, err := p.call(ctx, request{Op: opCreate, Node: node})
	if err != nil {
		return provider.Instance{}, err
	}
	return resp.Instances[0], nil
}

// Destroy implements provider.Fleet.
func (p *Provider) Destroy(ctx context.Context, ids ...string) error {
	for _, id := range ids {
		if !isInstanceID(p.cfg.Name, id) {
			return cfs.Errorf("destroy an instance", cfs.Invalid, "%q is not an instance of cluster %s", id, p.cfg.Name)
		}
	}
	_, err := p.call(ctx, request{Op: opDestroy, Args: ids})
	if errors.Is(err, cfs.NotFound) {
		return nil
	}
	return err
}

// Host implements provider.Fleet.
func (p *Provider) Host(inst provider.Instance) provider.Host {
	return &host{node: inst.Node, dir: filepath.Join(p.state, hostsName, inst.ID)}
}

// Tags implements provider.Store.
func (p *Provider) Tags(ctx context.Context) (map[string]string, error) {
	resp, err := p.call(ctx, request{Op: opTags})
	if err == nil && resp.Tags == nil {
		resp.Tags = map[string]string{}
	}
	return resp.Tags, err
}

// SetTags implements provider.Store.
func (p *Provider) SetTags(ctx context.Context, tags map[string]string) error {
	_, err := p.call(ctx, request{Op: opTags, Tags: tags})
	return err
}

// Secret implements provider.Store.
func (p *Provider) Secret(ctx context.Context, name string) (string, error) {
	resp, err := p.call(ctx, request{Op: opSecret, Name: name})
	return resp.Secret, err
}

// Price implements provider.Fleet. Local instances are free.
func (p *Provider) Price(context.Context, provider.Instance) (float64, error) { return 0, nil }

// Notices implements provider.Fleet. Nothing reclaims a local instance.
func (p *Provider) Notices(context.Context) ([]string, error) { return nil, nil }

// WatchArgs implements provider.Lifecycle.
func (p *Provider) WatchArgs() []string {
	return []string{"--provider", "local", "--name", p.cfg.Name, "--dir", innerDir}
}

// Close implements provider.Lifecycle.
func (p *Provider) Close() error { return nil }
