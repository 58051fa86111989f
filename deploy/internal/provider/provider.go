package provider

import (
	"context"
	"errors"
	"net/netip"
	"time"

	"github.com/claudefs/claudefs/deploy/internal/topology"
)

// Instance is a machine that has been created and not destroyed.
type Instance struct {
	ID       string     `json:"id"`   // never reused
	Node     string     `json:"node"` // the name in the topology
	Type     string     `json:"type"`
	Zone     string     `json:"zone,omitempty"`
	Spot     bool       `json:"spot"`
	Addr     netip.Addr `json:"address"` // within the cluster; a replacement may get another one
	Launched time.Time  `json:"launched"`
}

// ErrNoCapacity means that an instance cannot be created now, but may be later.
var ErrNoCapacity = errors.New("no capacity")

// Provider manages the resources of one named cluster, and never touches others. Any method may be
// interrupted and called again, by another process too. A Provider is safe for concurrent use.
type Provider struct {
	Lifecycle
	Fleet
	Store
}

// Lifecycle manages the resources that a cluster's instances share.
type Lifecycle interface {
	// Prepare creates the resources that instances need, and makes this build's programs available
	// to them. It reuses existing resources.
	Prepare(ctx context.Context, progress func(step string)) error

	// Remove destroys all instances, and then every other resource of the cluster.
	Remove(ctx context.Context) error

	// WatchArgs returns the flags that make cfs-dev on the orchestrator use this cluster.
	WatchArgs() []string

	// Close releases connections. The cluster keeps running.
	Close() error
}

// Fleet manages a cluster's instances.
type Fleet interface {
	// List returns the instances, oldest first. It returns none if the cluster does not exist. It
	// includes every instance that this Provider has created, until that is lost or destroyed.
	List(ctx context.Context) ([]Instance, error)

	// Create starts a new instance with an empty drive. It does not wait for the instance to boot.
	Create(ctx context.Context, node topology.Node) (Instance, error)

	// Destroy terminates instances and waits until they are gone. It ignores those that are already
	// gone, and refuses those of another cluster.
	Destroy(ctx context.Context, ids ...string) error

	// Host returns the means to run commands on an instance. It does not connect yet.
	Host(inst Instance) Host

	// Price returns the dollars per hour of an instance, of which it reads Type, Spot and Zone. An
	// empty Zone selects the most expensive one. An unknown price is an error.
	Price(ctx context.Context, inst Instance) (float64, error)
	// Notices returns the IDs of the instances that are about to be reclaimed. It may include those
	// of other clusters.
	Notices(ctx context.Context) ([]string, error)
}

// Store holds a cluster's state outside its instances.
type Store interface {
	// Tags returns the cluster's tags, which hold its state. It returns an error of the kind
	// cfs.NotFound if the cluster does not exist.
	Tags(ctx context.Context) (map[string]string, error)

	// SetTags changes the given tags, and deletes those with an empty value. A cluster has up to 40
	// tags, with keys of 64 bytes and values of 256.
	SetTags(ctx context.Context, tags map[string]string) error

	// Secret returns a random secret of 32 hexadecimal digits, which Prepare has created. The name is
	// one of Secrets.
	Secret(ctx context.Context, name string) (string, error)
}

// The names of the secrets.
const (
	SecretSiteA   = bootstrapPrefix + topology.SiteA
	SecretSiteB   = bootstrapPrefix + topology.SiteB
	SecretConduit = "conduit"
	SecretSMB     = "smb-password"
)

const bootstrapPrefix = "bootstrap-"

// BootstrapSecret returns the name of the secret with which a site's servers found it.
func BootstrapSecret(site string) string { return bootstrapPrefix + site }

// Secrets lists the secrets that every cluster has.
var Secrets = []string{SecretSiteA, SecretSiteB, SecretConduit, SecretSMB}
