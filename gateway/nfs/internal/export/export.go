package export

import (
	"context"
	"errors"
	"net/netip"
	"path"
	"slices"
	"strings"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client"
	"github.com/claudefs/claudefs/vfs"
)

// Config describes an export. Several may have the same path; a client gets the first that admits
// it.
type Config struct {
	// Path is the absolute path of the exported directory, and the path that clients mount.
	Path string
	// Clients are the addresses that may use the export. Empty means loopback only.
	Clients  []netip.Prefix
	ReadOnly bool
	// Secure admits only source ports below 1024, which need privileges on the client.
	Secure bool
	Squash vfs.Squash
	// AnonUID and AnonGID are the IDs of squashed callers. Zero means vfs.Nobody.
	AnonUID, AnonGID uint32
	// ResolveGroups replaces a caller's supplementary groups, of which NFS carries at most 16, with
	// those in the gateway's user database.
	ResolveGroups bool
}

// Export is an exported directory.
type Export struct {
	Config
	FS *vfs.FS // commits every namespace and attribute change before it returns

	table *Table
}

// Table is the set of a gateway's exports.
type Table struct {
	exports []*Export
	signer  *signer
	groups  *groupCache
}

// NewTable resolves the exports' paths. key authenticates file handles. The caller closes the table
// before the client.
func NewTable(ctx context.Context, c *client.Client, key []byte, configs []Config) (*Table, error) {
	if len(key) < minKeyBytes {
		return nil, cfs.Errorf("export", cfs.Usage, "the file handle key has %d bytes, want at least %d", len(key), minKeyBytes)
	}
	t := &Table{signer: newSigner(key), groups: newGroupCache(systemGroups)}
	for _, cfg := range configs {
		if !path.IsAbs(cfg.Path) {
			err := cfs.Errorf("export", cfs.Usage, "invalid path %q: must start with /", cfg.Path)
			return nil, errors.Join(err, t.Close(ctx))
		}
		cfg.Path, cfg.Clients = path.Clean(cfg.Path), slices.Clone(cfg.Clients)
		fs, err := vfs.New(ctx, c, vfs.Export{
			Path: cfg.Path, ReadOnly: cfg.ReadOnly, Sync: true,
			Squash: cfg.Squash, AnonUID: cfg.AnonUID, AnonGID: cfg.AnonGID,
		})
		if err != nil {
			return nil, errors.Join(err, t.Close(ctx))
		}
		t.exports = append(t.exports, &Export{Config: cfg, FS: fs, table: t})
	}
	return t, nil
}

// Close commits buffered writes.
func (t *Table) Close(ctx context.Context) (err error) {
	for _, e := range t.exports {
		err = errors.Join(err, e.FS.Close(ctx))
	}
	return err
}

// All returns the exports in the order of their configuration. The caller must not modify them.
func (t *Table) All() []*Export { return t.exports }

// Match returns the export with the longest path that contains p and admits the client, and the
// rest of p below it. It returns nil if there is none.
func (t *Table) Match(p string, from netip.AddrPort) (best *Export, rest string) {
	p = path.Clean("/" + p)
	for _, e := range t.exports {
		below, ok := strings.CutPrefix(p+"/", strings.TrimSuffix(e.Path, "/")+"/")
		if ok && e.Admits(from) && (best == nil || len(e.Path) > len(best.Path)) {
			best, rest = e, strings.TrimSuffix(below, "/")
		}
	}
	return best, rest
}

// Admits reports whether a client may use the export.
func (e *Export) Admits(from netip.AddrPort) bool {
	addr := from.Addr().Unmap().WithZone("")
	switch {
	case e.Secure && from.Port() >= 1024:
		return false
	case len(e.Clients) == 0:
		return addr.IsLoopback()
	}
	return slices.ContainsFunc(e.Clients, func(p netip.Prefix) bool { return p.Contains(addr) })
}

// Cred returns the credentials to pass to e.FS for a caller.
func (e *Export) Cred(caller cfs.Cred) cfs.Cred {
	if e.ResolveGroups {
		if groups, known := e.table.groups.get(caller.UID); known {
			caller.Groups = groups
		}
	}
	return caller
}
