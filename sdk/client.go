package sdk

import (
	"cmp"
	"context"
	"errors"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client"
	"github.com/claudefs/claudefs/identity"
	"github.com/claudefs/claudefs/internal/hostport"
	"github.com/claudefs/claudefs/pki"
	"github.com/claudefs/claudefs/vfs"
)

// defaultUmask is the umask of the default user.
const defaultUmask = 0o022

// Config configures a Client. Only Servers is required.
type Config struct {
	// Servers are the addresses of one or more servers: HOST:PORT, HOST for port 9400, or
	// unix:PATH. An element may be a comma-separated list.
	Servers []string
	// ClusterID, if set, rejects servers of any other cluster.
	ClusterID string

	// IdentityDir holds the client's certificate and key. Empty selects the certificate that mounts
	// on this machine use, which only root can read.
	IdentityDir string
	// Token is exchanged for a certificate if there is no usable one.
	Token string
	// DisableTLS connects to a cluster without TLS even if this machine has certificates.
	DisableTLS bool

	// Root is the directory at which paths start. Empty means "/".
	Root string
	// ReadOnly rejects every change. Reads still update access times, so that a purge knows of them.
	ReadOnly bool
	// User is the user to act as. Nil means the process's user and groups, with umask 022.
	User *User
	// WriteBehind lets namespace changes and File.Close return before they are durable, as on a
	// mount. That is much faster for many small files, but the program must call Client.Sync or
	// Client.Close before it exits. After such a change has been lost in an outage, all further ones
	// fail until the program calls Client.ClearLosses.
	WriteBehind bool
	// MemoryBytes bounds the buffered writes. Zero means client.DefaultMemoryBytes.
	MemoryBytes int64

	// Logger receives warnings, such as an unavailable cluster. Nil means slog.Default.
	Logger *slog.Logger
}

// User holds the IDs that permissions are checked against and that own new files.
type User struct {
	UID, GID uint32
	Groups   []uint32
	Umask    fs.FileMode
}

// Client is a connection to a cluster. It is safe for concurrent use.
type Client struct {
	conn        *client.Client
	vfs         *vfs.FS
	cred        cfs.Cred
	writeBehind bool

	stopRenewal context.CancelFunc
	renewal     sync.WaitGroup
	closeOnce   sync.Once
}

// Dial connects to a cluster. It retries until ctx ends, which has no effect once Dial returns.
func Dial(ctx context.Context, cfg Config) (*Client, error) {
	servers, err := hostport.ParseList(strings.Join(cfg.Servers, ","), hostport.ServerPort)
	if err != nil {
		return nil, cfs.E("servers", cfs.Usage, err)
	}
	c := &Client{writeBehind: cfg.WriteBehind}
	if c.cred, err = credentials(cfg.User); err != nil {
		return nil, err
	}
	log := cmp.Or(cfg.Logger, slog.Default())
	store, err := openIdentity(ctx, &cfg, servers, log)
	if err != nil {
		return nil, err
	}
	c.conn, err = client.New(ctx, client.Config{
		Servers: servers, ClusterID: cfg.ClusterID, Name: pki.ThisMachine() + ":" + filepath.Base(os.Args[0]),
		TLS: identity.TLS(store), MemoryBytes: cfg.MemoryBytes, WriteBehind: cfg.WriteBehind, Logger: log,
	})
	if err != nil {
		return nil, err
	}
	export := vfs.Export{Path: cfg.Root, ReadOnly: cfg.ReadOnly, Sync: !cfg.WriteBehind, Squash: vfs.SquashNone}
	if c.vfs, err = vfs.New(ctx, c.conn, export); err != nil {
		return nil, errors.Join(err, c.conn.Close(ctx))
	}
	renewing, stop := context.WithCancel(context.WithoutCancel(ctx))
	c.stopRenewal = stop
	c.renewal.Go(func() {
		identity.KeepRenewed(renewing, identity.Enrolment{Store: store, Name: pki.ThisMachine(), Logger: log}, c.conn.Servers)
	})
	return c, nil
}

// openIdentity returns the certificate store, or nil for plain text.
func openIdentity(ctx context.Context, cfg *Config, servers []string, log *slog.Logger) (*pki.Store, error) {
	switch {
	case !cfg.DisableTLS:
		return identity.Locator{Dir: cfg.IdentityDir, Token: cfg.Token, Logger: log}.Open(ctx, servers, cfg.ClusterID)
	case cfg.Token != "" || cfg.IdentityDir != "":
		return nil, cfs.Errorf("", cfs.Usage, "DisableTLS cannot be combined with Token or IdentityDir")
	}
	return nil, nil
}

func credentials(u *User) (cfs.Cred, error) {
	if u != nil {
		return cfs.Cred{UID: u.UID, GID: u.GID, Groups: slices.Clone(u.Groups), Umask: uint32(u.Umask.Perm())}, nil
	}
	cred := cfs.Cred{UID: uint32(os.Geteuid()), GID: uint32(os.Getegid()), Umask: defaultUmask}
	groups, err := os.Getgroups()
	for _, gid := range groups {
		cred.Groups = append(cred.Groups, uint32(gid))
	}
	return cred, err
}

// Sync makes all changes of this client durable. If changes have been lost, only one call returns
// the error, so concurrent writers should sync their own files and directories.
func (c *Client) Sync(ctx context.Context) error { return c.conn.Flush(ctx) }

// ClearLosses lets a client with WriteBehind make changes again after it has lost one. The program
// should first check or rewrite the files that it had not synced.
func (c *Client) ClearLosses() { c.conn.ClearLosses() }

// Close makes all changes durable and disconnects, even if it returns an error. Open files must not
// be used afterwards.
func (c *Client) Close(ctx context.Context) error {
	err := fs.ErrClosed
	c.closeOnce.Do(func() {
		err = errors.Join(c.vfs.Close(ctx), c.conn.Close(ctx))
		c.stopRenewal()
		c.renewal.Wait()
	})
	return err
}

// osError converts a POSIX error to its errno, as package os would return it. Errors of the cluster
// keep their text.
func osError(err error) error {
	switch k := cfs.KindOf(err); {
	case errors.Is(err, fs.ErrClosed):
		return fs.ErrClosed
	case k != cfs.KindOK && k < cfs.IO, k == cfs.QuotaExceeded:
		if errno, ok := err.(syscall.Errno); ok {
			return errno
		}
		return k.Errno()
	}
	return err
}

// pathError returns nil if err is nil.
func pathError(op, name string, err error) error {
	if err == nil {
		return nil
	}
	return &fs.PathError{Op: op, Path: name, Err: osError(err)}
}

// linkError returns nil if err is nil.
func linkError(op, oldname, newname string, err error) error {
	if err == nil {
		return nil
	}
	return &os.LinkError{Op: op, Old: oldname, New: newname, Err: osError(err)}
}
