package topology

import (
	"os"
	"strings"
)

// Files on a host that the command lines name.
const (
	// SecretFile holds the bootstrap secret of a storage host's site.
	SecretFile = StateDir + "/cluster-secret"
	// ConduitSecretFile holds the conduit's secret.
	ConduitSecretFile = StateDir + "/conduit-secret"
	// TokenFile holds the token with which a replacement server enrols.
	TokenFile = StateDir + "/storage-token"
	// SambaDir holds smbd's configuration and state.
	SambaDir = "/var/lib/claudefs-dev-samba"
	// MgmtDir has a directory for the management server of each generation of site A.
	MgmtDir = StateDir + "/mgmt"
)

// template is a service's command line and environment. Words are separated by spaces, and
// ${NAME} stands for a value from Topology.values.
type template struct{ name, args, env string }

const seedServerArgs = "cfs server --cluster-id ${CLUSTER} --node-id ${NODE} --listen 0.0.0.0:9400 --data-dir " + DataDir +
	" --seed-nodes ${SEEDS} --site-id ${SITE} --replication-target ${CONDUIT}:9401"

// cacheEnv is not among the host's settings, because a cache directory belongs to one mount.
const cacheEnv = " CFS_MOUNT_CACHE_DIR=" + CacheDir + " CFS_MOUNT_CACHE_SIZE=4GiB"

const mountEnv = "CFS_MOUNT_FOREGROUND=true CFS_IDENTITY_DIR=${IDENTITY}"

var (
	firstServer   = template{ServerService, seedServerArgs, "CFS_BOOTSTRAP_TOKEN=@" + SecretFile}
	joiningServer = template{ServerService, "cfs server join --seed ${FIRST}:9400 --token @" + SecretFile, ""}
	// The token keeps a replacement of the first server from founding a new cluster.
	replacementServer = template{ServerService, seedServerArgs + " --token @" + TokenFile, ""}

	conduit = template{
		ConduitService, "cfs-conduit --site-local site-a:9401 --site-remote site-b:9401 --listen 0.0.0.0:9402",
		"",
	}

	clientMount = template{MountService, "cfs mount " + FUSEMount + " --server ${FIRST}:9400 --cache-ttl 5s", mountEnv + cacheEnv}
	siteAMount  = template{MountService, "cfs mount " + FUSEMount + " --server ${SEEDS}", mountEnv}
	siteBMount  = template{MountBService, "cfs mount " + SiteBMount + " --server ${SEEDS}", mountEnv}

	// The provider's network admits only the protocol client, whose address can change.
	nfsGateway = template{NFSService, "cfs nfs --server ${SEEDS} --export ${EXPORT}", "CFS_IDENTITY_DIR=${IDENTITY}"}
	s3Gateway  = template{S3Service, "cfs-s3 --server ${SEEDS} --export " + BucketDir, "CFS_IDENTITY_DIR=${IDENTITY}"}
	samba      = template{SMBService, "smbd --foreground --no-process-group --debug-stdout --configfile " + SambaDir + "/smb.conf", ""}

	mgmt = template{
		MgmtService, "cfs mgmt --server ${SEEDS}",
		"CFS_IDENTITY_DIR=" + MgmtDir + "/${GENERATION}/identity CFS_MGMT_STATE_DIR=" + MgmtDir + "/${GENERATION}/state",
	}
)

// Service is a program that a host runs.
type Service struct {
	Name string
	Site string // the site that it serves or uses; empty for the conduit
	Args []string
	Env  []string // NAME=VALUE; secrets are in files
}

// Variant holds what a host's command lines depend on besides the topology.
type Variant struct {
	// Replacement is set for a storage host that takes the place of a lost one.
	Replacement bool
	// Generation changes whenever site A is founded. Only the orchestrator outlives that site.
	Generation string
}

// Services returns the services of a host, except the supervisor.
func (t *Topology) Services(n Node, v Variant) []Service {
	var services []Service
	add := func(site string, templates ...template) {
		values := t.values(n, site, v)
		for _, tpl := range templates {
			services = append(services, Service{tpl.name, site, expand(tpl.args, values), expand(tpl.env, values)})
		}
	}
	switch n.Role {
	case Storage:
		switch {
		case v.Replacement:
			add(n.Site, replacementServer)
		case n == t.Servers(n.Site)[0]:
			add(n.Site, firstServer)
		default:
			add(n.Site, joiningServer)
		}
		if n == t.Gateway() {
			add(n.Site, siteAMount, nfsGateway, s3Gateway, samba)
		}
	case Conduit:
		add("", conduit)
	case FUSEClient:
		add(SiteA, clientMount)
	case Chaos:
		add(SiteA, siteAMount)
		add(SiteB, siteBMount)
	case Orchestrator:
		add(SiteA, mgmt)
	case ProtocolClient:
	}
	return services
}

func (t *Topology) values(n Node, site string, v Variant) map[string]string {
	if site == "" {
		return nil
	}
	cluster := t.ClusterID
	if site == SiteB {
		cluster += "-b"
	}
	return map[string]string{
		"CLUSTER":    cluster,
		"NODE":       n.Name,
		"SITE":       site,
		"SEEDS":      t.Seeds(site),
		"FIRST":      t.Servers(site)[0].Name,
		"CONDUIT":    t.First(Conduit).Name,
		"IDENTITY":   IdentityDir(site),
		"EXPORT":     ExportDir + " *(no_root_squash,insecure)",
		"GENERATION": v.Generation,
	}
}

// expand splits text into words before it replaces the variables, so a value stays in one word.
func expand(text string, values map[string]string) []string {
	words := strings.Fields(text)
	for i, word := range words {
		words[i] = os.Expand(word, func(name string) string { return values[name] })
	}
	return words
}

// ServiceNames returns the names of a host's services, including the supervisor.
func (t *Topology) ServiceNames(n Node) []string {
	var names []string
	if n.Role == Orchestrator {
		names = append(names, WatchService)
	}
	for _, svc := range t.Services(n, Variant{}) {
		names = append(names, svc.Name)
	}
	return names
}
