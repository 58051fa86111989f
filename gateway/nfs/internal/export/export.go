package export

import (
	"net/netip"
	"path"
	"slices"
	"strings"

	"github.com/claudefs/claudefs/cfs"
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

func (c *Config) vfsExport() vfs.Export {
	return vfs.Export{Path: c.Path, ReadOnly: c.ReadOnly, Sync: true, Squash: c.Squash, AnonUID: c.AnonUID, AnonGID: c.AnonGID}
}

// Export is an exported directory.
type Export struct {
	Config
	FS *vfs.FS // commits every namespace and attribute change before it returns

	table         *Table
	preauthorized *Export
	earlier       []*Export // the exports of the same directory that take precedence
}

// Preauthorized returns a view of e whose FS is the result of vfs.FS.Preauthorized.
func (e *Export) Preauthorized() *Export { return e.preauthorized }

// Table is the set of a gateway's exports at one time. It may be empty.
type Table struct {
	exports []*Export
	missing map[string]error // the configured paths that name no directory
	signer  *signer
	groups  *groupCache
}

// add appends an export to a table that is not in use yet.
func (t *Table) add(cfg Config, fs *vfs.FS) {
	e := &Export{Config: cfg, FS: fs, table: t}
	for _, other := range slices.Backward(t.exports) {
		if other.FS.Root() == fs.Root() {
			e.earlier = append(other.earlier, other)
			break
		}
	}
	view := *e
	view.FS, e.preauthorized = fs.Preauthorized(), &view
	t.exports = append(t.exports, e)
}

// Missing returns the number of configured paths that name no directory.
func (t *Table) Missing() int { return len(t.missing) }

// All returns the exports in the order of their configuration. The caller must not modify them.
func (t *Table) All() []*Export { return t.exports }

// VisibleTo returns the exports that may be shown to a caller that has connected to the address
// gateway: all of them on the gateway's own machine, and elsewhere those that list the caller. The
// source port does not matter, because showmount(8) runs without privileges.
func (t *Table) VisibleTo(caller, gateway netip.Addr) []*Export {
	isLocal := caller.IsLoopback() || caller == gateway
	return slices.DeleteFunc(slices.Clone(t.exports), func(e *Export) bool { return !isLocal && !e.lists(caller) })
}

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
	return "the path is not exported to its address, or the exported directory does not exist"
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
