package mgmt

import (
	"cmp"
	"context"
	"log/slog"
	"net"
	"os"
	"strings"
	"time"

	"github.com/claudefs/claudefs/admin"
	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/hostport"
	"github.com/claudefs/claudefs/mgmt/internal/load"
	"github.com/claudefs/claudefs/mgmt/internal/query"
)

const (
	// DefaultListen is the default of [Config].Listen.
	DefaultListen = "127.0.0.1:9443"
	// DefaultSocket is the unix socket of "cfs mgmt", and the default of [ClientConfig].Addr.
	DefaultSocket = "/run/claudefs/mgmt.sock"

	defaultPort = 9443
)

// Config configures a [Server]. Connect and StateDir are required.
type Config struct {
	// Connect returns a client with an administrator's identity, which the server closes. After an
	// error it is called again, unless the kind is cfs.Usage or cfs.Denied. ctx ends with the server.
	Connect func(ctx context.Context) (*admin.Client, error)
	// StateDir holds the index, the tokens, the audit log and the server's own certificate.
	StateDir string

	// Listen is the HTTPS address, as HOST or HOST:PORT.
	Listen string
	// Socket is the path of a unix socket for all local users. If it is empty, there is none.
	Socket string
	// Hosts holds further names and addresses at which clients reach the server. The first is used in
	// URLs. Requests for other hosts are refused.
	Hosts []string
	// CertFile and KeyFile hold a certificate chain and its key in PEM. If both are empty, the server
	// signs its own certificate, and stores it as https-cert.pem in StateDir.
	CertFile, KeyFile string

	// Rescan is the time between full scans, which refresh the access times in the index. The default
	// is 24 h, and a negative value turns them off.
	Rescan time.Duration
	// DeletedBytes limits the records of removals and renames. The default is DefaultDeletedBytes.
	DeletedBytes int64
	// SampleInterval is the time between two points of the load charts. The default is 2 s.
	SampleInterval time.Duration

	// Query limits SQL queries and reports.
	Query QueryConfig

	// Logger may be nil.
	Logger *slog.Logger
}

// complete validates the configuration and applies the defaults.
func (c *Config) complete() error {
	listen, err := hostport.Parse(cmp.Or(c.Listen, DefaultListen), defaultPort)
	switch {
	case err != nil:
		return cfs.E("--listen", cfs.Usage, err)
	case strings.HasPrefix(listen, "unix:"):
		return cfs.Errorf("--listen", cfs.Usage, "want HOST or HOST:PORT; the path of the unix socket belongs in --socket")
	case c.Connect == nil:
		return cfs.Errorf("", cfs.Usage, "no Connect function given")
	case c.StateDir == "":
		return cfs.Errorf("--state-dir", cfs.Usage, "want a directory")
	case (c.CertFile == "") != (c.KeyFile == ""):
		return cfs.Errorf("--https-cert, --https-key", cfs.Usage, "want both or neither")
	case c.DeletedBytes != 0 && c.DeletedBytes < minDeletedBytes:
		return cfs.Errorf("--deleted-size", cfs.Usage, "want at least 1 MiB")
	case c.SampleInterval < 0 || c.Query.Timeout < 0 || c.Query.MemoryBytes < 0 || c.Query.Concurrency < 0:
		return cfs.Errorf("", cfs.Usage, "the sample interval and the query limits must not be negative")
	}
	c.Listen, c.SampleInterval = listen, cmp.Or(c.SampleInterval, load.DefaultInterval)
	c.Logger = cmp.Or(c.Logger, slog.New(slog.DiscardHandler))
	return nil
}

// queryEngine returns the engine for queries, and warns if it cannot run them.
func (c *Config) queryEngine() *query.Engine {
	q := &c.Query
	e := query.New(query.Config{
		Program: q.Program, Timeout: q.Timeout, MemoryBytes: q.MemoryBytes, Concurrency: q.Concurrency, Logger: c.Logger.With("part", "query"),
	})
	if err := e.Available(); err != nil {
		c.Logger.Warn("queries and reports are unavailable", "err", err)
	}
	return e
}

// hostNames returns the names and addresses of the server, the one for URLs first.
func (c *Config) hostNames() ([]string, error) {
	var names []string
	for _, text := range c.Hosts {
		addr, err := hostport.Parse(text, 0)
		host, port, _ := net.SplitHostPort(addr)
		if err != nil || host == "" || port != "0" {
			return nil, cfs.Errorf("--host", cfs.Usage, "invalid host %q: want a name or an IP address, without a port", text)
		}
		names = append(names, host)
	}
	host, _, _ := net.SplitHostPort(c.Listen) // complete has checked it.
	if host != "" && !net.ParseIP(host).IsUnspecified() {
		names = append(names, host)
	} else if name, err := os.Hostname(); err == nil {
		names = append(names, name)
	}
	names = append(names, "localhost", "127.0.0.1", "::1")
	for i, name := range names {
		names[i], _, _ = strings.Cut(strings.ToLower(name), "%") // Clients omit an IPv6 zone.
	}
	return names, nil
}
