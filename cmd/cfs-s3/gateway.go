package main

import (
	"context"
	"errors"
	"fmt"
	"net"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/spf13/cobra"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client"
	"github.com/claudefs/claudefs/cmd/internal/cli"
	"github.com/claudefs/claudefs/cmd/internal/clientcmd"
	"github.com/claudefs/claudefs/gateway/s3"
	"github.com/claudefs/claudefs/internal/ctxtime"
	"github.com/claudefs/claudefs/internal/hostport"
	"github.com/claudefs/claudefs/internal/units"
	"github.com/claudefs/claudefs/pki"
)

const (
	protocol    = "s3"
	defaultPort = 9000
	// maxRequests bounds --max-requests. The gateway accepts no more connections.
	maxRequests = 8192
	// minUploadExpiry keeps a typing mistake from removing uploads that are in progress.
	minUploadExpiry = time.Minute
	// abortTimeout bounds the end of the session after a failed start.
	abortTimeout = 2 * time.Second
)

const help = `Runs an S3 gateway until SIGINT or SIGTERM. The first start on a machine needs a token from
"cfs admin token create --role gateway" in --token or CFS_TOKEN.

A bucket is a directory in --export, and an object is a file below it. Clients sign requests with a
key from "cfs admin s3key create", and act as that key's user: POSIX permissions apply. There is no
default key. Gateways hold no state, so several can serve the same directory behind a load balancer.

With --tls-cert and --tls-key the gateway serves HTTPS, and reloads the files when they change.
--tls applies only to its connections to the cluster.`

type flags struct {
	process           clientcmd.Gateway
	cfg               s3.Config
	memory            units.Bytes
	umask             string
	advertise         string
	certFile, keyFile string
}

// newRoot returns the command.
func newRoot() *cobra.Command {
	f := new(flags)
	cmd := &cobra.Command{
		Use:   "cfs-s3 --server HOST[:PORT][,HOST[:PORT]..]",
		Short: "serve a directory of a ClaudeFS cluster over S3",
		Long:  help,
		Example: `  cfs-s3 --server storage-1 --export /s3
  cfs-s3 --server storage-1 --listen :443 --tls-cert cert.pem --tls-key key.pem`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			f.cfg.BucketsFollowUmask = cmd.Flags().Changed("umask")
			if err := f.complete(cmd.Flags().Changed("max-requests")); err != nil {
				return err
			}
			return f.process.Run(cmd, f.cfg.Memory(), f.start)
		},
	}
	f.process.Add(cmd)
	fl := cmd.Flags()
	fl.StringVar(&f.cfg.Root, "export", "/", "directory of the cluster that holds the buckets")
	fl.StringVar(&f.cfg.Listen, "listen", s3.DefaultListen, "HOST[:PORT] for S3; no host means all addresses")
	fl.StringVar(&f.advertise, "advertise", "", "host that \"cfs admin status\" shows (default: the listen address, or the one that reaches the cluster)")
	fl.StringVar(&f.certFile, "tls-cert", "", "PEM file with the certificate chain for HTTPS (default: serve HTTP)")
	fl.StringVar(&f.keyFile, "tls-key", "", "PEM file with the private key of --tls-cert")
	fl.StringVar(&f.cfg.Region, "region", "", "accept only requests that are signed for this region (default: any)")
	fl.StringVar(&f.cfg.Domain, "domain", "", "also accept requests that name their bucket in the host, as BUCKET.DOMAIN")
	fl.StringVar(&f.umask, "umask", "022", "permission bits, in octal, that new files and directories lack; new buckets have mode 0700 unless this is set")
	fl.BoolVar(&f.cfg.ReadOnly, "read-only", false, "reject every change")
	fl.IntVar(&f.cfg.MaxRequests, "max-requests", 0, "requests in flight; others get SlowDown (default: as many as fit into --memory)")
	fl.Var(&f.memory, "memory", "memory for requests in flight, which access keys share fairly (default: 512MiB, or 2MiB for each of --max-requests if that is more)")
	fl.DurationVar(&f.cfg.UploadExpiry, "upload-expiry", s3.DefaultUploadExpiry, "remove a multipart upload after this time without activity")
	return cmd
}

// complete checks the flags and finishes f.cfg.
func (f *flags) complete(limitsRequests bool) (err error) {
	cfg := &f.cfg
	umask, umaskErr := strconv.ParseUint(f.umask, 8, 9)
	switch {
	case umaskErr != nil:
		return cli.Usage("--umask", "invalid value %q: want an octal number from 000 to 777", f.umask)
	case !strings.HasPrefix(cfg.Root, "/"):
		return cli.Usage("--export", "invalid path %q: must start with /", cfg.Root)
	case strings.ContainsAny(cfg.Region, "/, "):
		return cli.Usage("--region", "invalid name %q: want one such as %s", cfg.Region, s3.DefaultRegion)
	case strings.ContainsAny(cfg.Domain, "/:* ") || strings.HasPrefix(cfg.Domain, "."):
		return cli.Usage("--domain", "invalid name %q: want a host name such as s3.example.com", cfg.Domain)
	case f.memory != 0 && f.memory < s3.MinMemoryBytes:
		return cli.Usage("--memory", "must be at least 32MiB")
	case limitsRequests && cfg.MaxRequests < 1 || cfg.MaxRequests > maxRequests:
		return cli.Usage("--max-requests", "invalid value %d: want 1 to %d", cfg.MaxRequests, maxRequests)
	case cfg.UploadExpiry < minUploadExpiry:
		return cli.Usage("--upload-expiry", "must be at least 1m")
	case (f.certFile == "") != (f.keyFile == ""):
		return cli.Usage("--tls-cert, --tls-key", "HTTPS needs both")
	case strings.HasPrefix(cfg.Listen, "unix:"):
		return cli.Usage("--listen", "invalid address %q: S3 needs a TCP address", cfg.Listen)
	case strings.Contains(f.advertise, ":") && net.ParseIP(f.advertise) == nil:
		return cli.Usage("--advertise", "invalid host %q: want a name or an IP address, without a port", f.advertise)
	}
	cfg.Umask, cfg.MemoryBytes = uint32(umask), int64(f.memory)
	if cfg.Listen, err = hostport.Parse(cfg.Listen, defaultPort); err != nil {
		return cli.Usage("--listen", "%v", err)
	}
	return nil
}

func (f *flags) start(ctx context.Context, h clientcmd.Host) (_ *client.Client, _ func(context.Context) error, err error) {
	cfg, reg := f.cfg, prometheus.NewRegistry()
	cfg.Logger, cfg.Registerer = h.Client.Logger, reg
	if f.certFile != "" {
		if cfg.TLS, err = loadCertificate(f.certFile, f.keyFile, cfg.Logger); err != nil {
			return nil, nil, err
		}
	}
	h.Client.Name = pki.ThisMachine() + ":" + protocol + "@" + cfg.Listen
	h.Client.NoExclusiveLeases = true
	if cfg.Client, err = client.New(ctx, h.Client); err != nil {
		return nil, nil, err
	}
	cfg.Client.Stats().Register(reg)
	server, err := s3.Start(ctx, cfg)
	running, end := context.WithCancel(context.WithoutCancel(ctx))
	var announcer sync.WaitGroup
	stop := func(ctx context.Context) (err error) {
		end()
		announcer.Wait()
		if server != nil {
			err = server.Close(ctx)
		}
		return errors.Join(err, cfg.Client.Close(ctx))
	}
	if err == nil {
		err = h.Registerer.Register(reg)
	} else if errors.Is(err, cfs.NotFound) {
		err = fmt.Errorf("%w; --export is a directory of the cluster, so create it through a mount", err)
	}
	var self cfs.Gateway
	if err == nil {
		self, err = f.announce(ctx, h, cfg, server.Addr().(*net.TCPAddr))
	}
	if err != nil {
		closing, cancel := context.WithTimeout(context.WithoutCancel(ctx), abortTimeout)
		defer cancel()
		_ = stop(closing) // The session expires by itself.
		return nil, nil, err
	}
	announcer.Go(func() { announceLimit(running, cfg.Client, self, server) })
	return cfg.Client, stop, nil
}

// announceLimit repeats the announcement self whenever the server's warning about its connections
// begins or ends, until ctx ends.
func announceLimit(ctx context.Context, c *client.Client, self cfs.Gateway, server *s3.Server) {
	ctxtime.Every(ctx, time.Second, func(time.Time) {
		next := self
		next.AtConnectionLimit = server.AtConnectionLimit()
		// The server has logged the limit, and the next round repeats an announcement that fails.
		if next != self && c.Announce(ctx, next) == nil {
			self = next
		}
	})
}

func (f *flags) announce(ctx context.Context, h clientcmd.Host, cfg s3.Config, listen *net.TCPAddr) (cfs.Gateway, error) {
	host := f.advertise
	if host == "" {
		host, _, _ = net.SplitHostPort(cfg.Listen)
	}
	if clientcmd.IsWildcard(host) {
		host = clientcmd.LocalAddress(ctx, cfg.Client.Servers())
	}
	self := h.Describe(protocol, host, listen.Port)
	err := cfg.Client.Announce(ctx, self)
	if err == nil {
		cfg.Logger.Info("serving S3", "listen", listen.String(), "advertise", self.Addr, "https", cfg.TLS != nil, "export", cfg.Root)
	}
	return self, err
}
