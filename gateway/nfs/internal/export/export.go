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

// Config describes an export. It is converted from nfs.Export, which documents the fields.
type Config struct {
	Path             string
	Clients          []netip.Prefix
	ReadOnly, Secure bool
	Squash           vfs.Squash
	AnonUID, AnonGID uint32
	ResolveGroups    bool
}

// Export is an exported directory.
type Export struct {
	Config
	FS *vfs.FS // commits every namespace and attribute change before it returns

	table   *Table
	earlier []*Export // the exports of the same directory that take precedence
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
	byRoot := map[cfs.Ino][]*Export{}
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
		e := &Export{Config: cfg, FS: fs, table: t, earlier: byRoot[fs.Root()]}
		t.exports, byRoot[fs.Root()] = append(t.exports, e), append(e.earlier, e)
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

// Admits reports whether a client may use any export.
func (t *Table) Admits(from netip.AddrPort) bool {
	return slices.ContainsFunc(t.exports, func(e *Export) bool { return e.Admits(from) })
}

// ExplainRefusal returns the likely reason why a client has been refused.
func (t *Table) ExplainRefusal(from netip.AddrPort) string {
	if slices.ContainsFunc(t.exports, func(e *Export) bool { return e.lists(from.Addr()) && !e.acceptsPort(from) }) {
		return `its source port is not below 1024: mount with the option "resvport", or export with "insecure"`
	}
	return "the path is not exported to its address"
}

// Admits reports whether a client may use the export. Only the first export of a directory that
// lists the client's address applies, so a client cannot get other options by changing its port.
func (e *Export) Admits(from netip.AddrPort) bool {
	lists := func(e *Export) bool { return e.lists(from.Addr()) }
	return e.acceptsPort(from) && lists(e) && !slices.ContainsFunc(e.earlier, lists)
}

func (e *Export) acceptsPort(from netip.AddrPort) bool { return !e.Secure || from.Port() < 1024 }

func (e *Export) lists(addr netip.Addr) bool {
	if addr = addr.Unmap().WithZone(""); len(e.Clients) == 0 {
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
