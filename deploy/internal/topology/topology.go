package topology

import (
	"bytes"
	_ "embed"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"regexp"
	"slices"
	"strings"
	"unicode/utf8"

	"github.com/claudefs/claudefs/cfs"
)

// Role selects the services of a host.
type Role string

// The roles.
const (
	Orchestrator   Role = "orchestrator"    // the supervisor and the management server
	Storage        Role = "storage"         // a server with one drive; see also Gateway
	Conduit        Role = "conduit"         // the relay between the sites
	FUSEClient     Role = "fuse-client"     // a mount of its site
	ProtocolClient Role = "protocol-client" // the NFS, SMB and S3 client of its site
	Chaos          Role = "chaos"           // a client of both sites
)

// The sites. SiteA has the gateways and is the source of the initial sync.
const (
	SiteA = "site-a"
	SiteB = "site-b"
)

// Sites lists the sites in the order in which they are paired.
var Sites = []string{SiteA, SiteB}

// Node is one host.
type Node struct {
	Name string `json:"name"` // the host name
	Role Role   `json:"role"`
	Site string `json:"site,omitempty"`
	Type string `json:"type"` // the EC2 instance type
}

// Spot reports whether the node runs on a spot instance, as all but the orchestrator do.
func (n Node) Spot() bool { return n.Role != Orchestrator }

// Topology is a whole cluster.
type Topology struct {
	ClusterID string `json:"cluster_id"`
	Nodes     []Node `json:"nodes"`
}

//go:embed phase2.json
var phase2 []byte

// Phase returns the topology of a deployment phase.
func Phase(phase int) (*Topology, error) {
	if phase != 2 {
		return nil, cfs.Errorf("load the topology", cfs.Invalid, "unknown phase %d: only phase 2 exists", phase)
	}
	return parse(phase2)
}

// The limits of a topology. Each server takes two of the provider's tags.
const (
	maxFileBytes   = 64 << 10
	maxSiteServers = 7
)

// Load reads a topology from a JSON file.
func Load(path string) (*Topology, error) {
	f, err := os.Open(path)
	if err != nil {
		return nil, cfs.E("load the topology", cfs.Usage, err)
	}
	defer f.Close()
	var t *Topology
	data, err := io.ReadAll(io.LimitReader(f, maxFileBytes+1))
	if err == nil {
		t, err = parse(data)
	}
	if err != nil {
		return nil, cfs.E("load the topology "+path, cfs.Usage, err)
	}
	return t, nil
}

func parse(data []byte) (*Topology, error) {
	switch {
	case len(data) > maxFileBytes:
		return nil, fmt.Errorf("the file is larger than %d bytes", maxFileBytes)
	case !utf8.Valid(data) || bytes.IndexByte(data, 0) >= 0:
		return nil, errors.New("the file must be UTF-8 text")
	}
	data = bytes.TrimPrefix(data, []byte("\ufeff"))
	// Unlike a Decoder, Unmarshal also rejects text after the value.
	if syntax, ok := errors.AsType[*json.SyntaxError](json.Unmarshal(data, new(any))); ok {
		return nil, fmt.Errorf("line %d: %w", 1+bytes.Count(data[:syntax.Offset], []byte("\n")), syntax)
	}
	dec := json.NewDecoder(bytes.NewReader(data))
	dec.DisallowUnknownFields()
	t := new(Topology)
	if err := dec.Decode(t); err != nil {
		return nil, err
	}
	return t, t.check()
}

// JSON returns the topology in the format of Load. Equal topologies give equal bytes.
func (t *Topology) JSON() []byte {
	data, _ := json.Marshal(t) // Strings always encode.
	return data
}

var (
	hostName     = regexp.MustCompile(`^[a-z][a-z0-9-]{0,47}$`)    // also a part of tag keys
	clusterID    = regexp.MustCompile(`^[A-Za-z0-9][\w.-]{0,60}$`) // site B appends "-b"
	instanceType = regexp.MustCompile(`^[a-z0-9-]{1,20}\.[a-z0-9-]{1,20}$`)
)

func (t *Topology) check() error {
	if !clusterID.MatchString(t.ClusterID) {
		return fmt.Errorf("invalid cluster_id %q: want 1 to 61 letters, digits, dots, hyphens and underscores", t.ClusterID)
	}
	singles := []Role{Orchestrator, Conduit, FUSEClient, ProtocolClient, Chaos}
	for i, n := range t.Nodes {
		switch {
		case !hostName.MatchString(n.Name) || n.Name == "localhost":
			return fmt.Errorf("invalid host name %q: want up to 48 lowercase letters, digits and hyphens", n.Name)
		case slices.ContainsFunc(t.Nodes[:i], func(o Node) bool { return o.Name == n.Name }):
			return fmt.Errorf("host %s is listed twice", n.Name)
		case n.Role != Storage && !slices.Contains(singles, n.Role):
			return fmt.Errorf("host %s has the unknown role %q: want %s or one of %s", n.Name, n.Role, Storage, singles)
		case (n.Role == Storage || n.Site != "") && !slices.Contains(Sites, n.Site):
			return fmt.Errorf("host %s has the unknown site %q: want %s or %s", n.Name, n.Site, SiteA, SiteB)
		case (n.Role == FUSEClient || n.Role == ProtocolClient) && n.Site != SiteA:
			return fmt.Errorf("the client %s must have the site %s", n.Name, SiteA)
		case n.Role == Orchestrator && n.Name != string(Orchestrator):
			// Commands find it without the topology's file.
			return fmt.Errorf("host %s must be named %s, like its role", n.Name, Orchestrator)
		case !instanceType.MatchString(n.Type):
			return fmt.Errorf("host %s has the invalid type %q: want an instance type, such as i4i.2xlarge", n.Name, n.Type)
		}
	}
	for _, role := range singles {
		if n := len(t.WithRole(role)); n != 1 {
			return fmt.Errorf("%d hosts have the role %s, want 1", n, role)
		}
	}
	if len(t.Servers(SiteA)) == 0 || len(t.Servers(SiteB)) == 0 {
		return errors.New("each site needs a storage host")
	}
	if max(len(t.Servers(SiteA)), len(t.Servers(SiteB))) > maxSiteServers {
		return fmt.Errorf("a site can have up to %d storage hosts", maxSiteServers)
	}
	return nil
}

// Node returns the host with the given name. The error lists the valid names.
func (t *Topology) Node(name string) (Node, error) {
	var names []string
	for _, n := range t.Nodes {
		if n.Name == name {
			return n, nil
		}
		names = append(names, n.Name)
	}
	return Node{}, cfs.Errorf("find a node", cfs.NotFound, "unknown node %q: want one of %s", name, strings.Join(names, ", "))
}

// WithRole returns the hosts that have a role.
func (t *Topology) WithRole(role Role) []Node {
	return slices.DeleteFunc(slices.Clone(t.Nodes), func(n Node) bool { return n.Role != role })
}

// First returns the first host that has a role. Every role has a host.
func (t *Topology) First(role Role) Node { return t.WithRole(role)[0] }

// Servers returns the storage hosts of a site.
func (t *Topology) Servers(site string) []Node {
	return slices.DeleteFunc(t.WithRole(Storage), func(n Node) bool { return n.Site != site })
}

// Number returns the node number of a storage host within its site, or 0 for any other name.
func (t *Topology) Number(name string) cfs.NodeID {
	for _, site := range Sites {
		if at := slices.IndexFunc(t.Servers(site), func(n Node) bool { return n.Name == name }); at >= 0 {
			return cfs.NodeID(at + 1)
		}
	}
	return 0
}

// Gateway returns the host of the NFS, S3 and SMB gateways.
func (t *Topology) Gateway() Node { return t.Servers(SiteA)[0] }

// Seeds returns the addresses of a site's servers, separated by commas.
func (t *Topology) Seeds(site string) string {
	var addrs []string
	for _, n := range t.Servers(site) {
		addrs = append(addrs, fmt.Sprintf("%s:%d", n.Name, ServerPort))
	}
	return strings.Join(addrs, ",")
}
