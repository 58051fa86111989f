package s3

import (
	"cmp"
	"crypto/tls"
	"log/slog"
	"net"
	"strings"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client"
)

// The defaults of Config.
const (
	DefaultListen       = ":9000"
	DefaultRegion       = "us-east-1"
	DefaultMemoryBytes  = 512 << 20
	DefaultUploadExpiry = 7 * 24 * time.Hour
)

// MinMemoryBytes is the least Config.MemoryBytes. It holds the largest request several times.
const MinMemoryBytes = 32 << 20

// bytesPerRequest is enough memory for any request to run at full speed.
const bytesPerRequest = 2 << 20

// Config configures a gateway. Only Client is required.
type Config struct {
	// Client is the connection to the cluster, with the role gateway or admin. The caller closes it
	// after the Server. Its recorder receives the gateway's traces.
	Client *client.Client
	// Root is the absolute path of the directory that holds the buckets. Empty means "/".
	Root string
	// Listen is the TCP address. Empty means DefaultListen.
	Listen string
	// Listener, if set, is a TCP listener to use instead of Listen. A started Server closes it.
	Listener net.Listener
	// TLS, if set, makes the gateway serve HTTPS instead of HTTP.
	TLS *tls.Config
	// Region, if set, is the only region for which clients may sign requests. Otherwise each request
	// is served in the region that it names, or in DefaultRegion.
	Region string
	// Domain, if set, also accepts requests that name their bucket in the host, as BUCKET.Domain.
	Domain string
	// Umask holds the permission bits that new files and directories lack, unless their parent has
	// a default ACL. Most callers want 0o022.
	Umask uint32
	// BucketsFollowUmask makes Umask decide the mode of a new bucket too. Otherwise that is private,
	// unless Root has a default ACL.
	BucketsFollowUmask bool
	// ReadOnly rejects every change.
	ReadOnly bool
	// MaxRequests, unless 0, bounds the requests in flight. Others get SlowDown.
	MaxRequests int
	// MemoryBytes bounds the memory of the requests in flight, which their access keys share
	// fairly. Zero means DefaultMemoryBytes, or more if MaxRequests needs it; see Memory.
	MemoryBytes int64
	// UploadExpiry is the time after which an abandoned multipart upload is removed. Zero means
	// DefaultUploadExpiry.
	UploadExpiry time.Duration
	// Registerer, if set, has the claudefs_s3_* metrics until the Server is closed.
	Registerer prometheus.Registerer
	Logger     *slog.Logger
}

// Memory returns MemoryBytes or its default.
func (c *Config) Memory() int64 {
	return cmp.Or(c.MemoryBytes, max(DefaultMemoryBytes, int64(c.MaxRequests)*bytesPerRequest))
}

func (c *Config) check() error {
	var problem string
	switch {
	case c.Client == nil:
		problem = "no client is configured"
	case c.Root != "" && !strings.HasPrefix(c.Root, "/"):
		problem = "the root must start with /"
	case strings.ContainsAny(c.Region, "/, "):
		problem = "the region must not contain a slash, comma or space"
	case c.Umask > 0o777:
		problem = "the umask has bits outside 0777"
	case c.MaxRequests < 0:
		problem = "the request limit is negative"
	case c.Memory() < MinMemoryBytes:
		problem = "the memory limit is below 32 MiB"
	case c.UploadExpiry < 0:
		problem = "the upload expiry is negative"
	default:
		return nil
	}
	return cfs.Errorf(startOp, cfs.Usage, "%s", problem)
}
