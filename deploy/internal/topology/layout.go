package topology

// The TCP ports of the services.
const (
	ServerPort        = 9400 // storage hosts: servers, clients and administration
	ConduitPort       = 9401 // the conduit: both sites
	ConduitHealthPort = 9402 // the conduit: health and metrics
	MetricsPort       = 9800 // storage hosts: health and metrics
	PortmapPort       = 111  // the gateway host; also UDP
	NFSPort           = 2049 // the gateway host
	SMBPort           = 445  // the gateway host
	S3Port            = 9000 // the gateway host
	MgmtPort          = 9443 // the orchestrator, on loopback
)

// The paths on a host.
const (
	// DataDir is the data directory of a storage host's server.
	DataDir = "/data/nvme0"
	// AdminSocket is the --server of an administration command on a storage host.
	AdminSocket = "unix:" + DataDir + "/node.sock"
	// StateDir holds the files of cfs-dev on every host. Only root can read it.
	StateDir = "/var/lib/claudefs-dev"

	// CacheDir is the cache directory of the FUSE client's mount.
	CacheDir = "/var/cache/claudefs"
	// FUSEMount is the root of site A on the FUSE client, the gateway host and the chaos host.
	FUSEMount = "/mnt/cfs-fuse"
	// SiteBMount is the root of site B on the chaos host.
	SiteBMount = "/mnt/cfs-site-b"
	// NFSMount is ExportDir on the protocol client, if its kernel has an NFS client.
	NFSMount = "/mnt/cfs-nfs"
)

// The logs on the orchestrator.
const (
	BootstrapLog  = "/var/log/cfs-bootstrap.log"            // the boot script and "cfs-dev up"
	SupervisorLog = "/var/log/cfs-agents/supervisor.log"    // all messages of the supervisor
	WatchdogLog   = "/var/log/cfs-agents/watchdog.log"      // those about dead and hung services
	ValidationLog = "/var/log/cfs-agents/a9-validation.log" // "cfs-dev test"
)

// What the gateways serve.
const (
	// ExportDir is the directory of the file system that NFS exports, without root squash, and
	// that is the SMB share.
	ExportDir = "/data"
	// BucketDir is the directory of the file system that holds the S3 buckets.
	BucketDir = "/s3"
	// SMBShare and SMBUser name the share and its only user.
	SMBShare, SMBUser = "cfs", "root"
	// CredentialsFile, on the protocol client, has a line NAME=VALUE for each of AWS_ACCESS_KEY_ID,
	// AWS_SECRET_ACCESS_KEY and CFS_SMB_PASSWORD.
	CredentialsFile = StateDir + "/credentials"
)

// The names of the services.
const (
	ServerService  = "server"
	ConduitService = "conduit"
	NFSService     = "nfs"
	S3Service      = "s3"
	SMBService     = "smb"
	MountService   = "mount"
	MountBService  = "mount-b"
	MgmtService    = "mgmt"
	WatchService   = "watch"
)

// IdentityDir returns the directory of the client certificate for a site, on a host that mounts
// that site.
func IdentityDir(site string) string { return StateDir + "/identity/" + site }
