package nfs4

import (
	"cmp"
	"crypto/sha256"
	"encoding/binary"
	"net/netip"
	"path"
	"slices"
	"strings"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/gateway/nfs/internal/export"
)

// pseudoDir is a component of an export's path. A client whom no export at or above it admits sees
// it as a read-only directory that leads to the client's exports.
type pseudoDir struct {
	path     string
	id       uint64 // depends only on the path, so that all gateways agree
	parent   *pseudoDir
	children []*pseudoDir     // by cookie
	exports  []*export.Export // at or below it
}

// pseudoFS holds the pseudo directories of one table of exports.
type pseudoFS struct {
	exports *export.Table
	builtNS int64
	dirs    map[uint64]*pseudoDir // by ID
}

// currentPseudoFS returns the pseudo file system, which it rebuilds if the exports have changed.
func (s *Server) currentPseudoFS() *pseudoFS {
	for {
		p, exports := s.lastPseudo.Load(), s.cfg.Exports.Table()
		if p.exports == exports {
			return p
		}
		s.lastPseudo.CompareAndSwap(p, newPseudoFS(exports, max(s.cfg.Now().UnixNano(), p.builtNS+1)))
	}
}

func newPseudoFS(exports *export.Table, nowNS int64) *pseudoFS {
	p := &pseudoFS{exports, nowNS, map[uint64]*pseudoDir{}}
	p.add("/")
	for _, e := range exports.All() {
		for d := p.add(e.Path); d != nil; d = d.parent {
			d.exports = append(d.exports, e)
		}
	}
	for _, d := range p.dirs {
		slices.SortFunc(d.children, func(a, b *pseudoDir) int { return cmp.Compare(a.cookie(), b.cookie()) })
	}
	return p
}

func pseudoID(name string) uint64 {
	sum := sha256.Sum256([]byte(name))
	return binary.BigEndian.Uint64(sum[:]) >> 1
}

func (p *pseudoFS) at(name string) *pseudoDir { return p.dirs[pseudoID(name)] }

func (p *pseudoFS) add(name string) *pseudoDir {
	d := p.at(name)
	if d == nil {
		d = &pseudoDir{path: name, id: pseudoID(name)}
		if p.dirs[d.id] = d; name != "/" {
			d.parent = p.add(path.Dir(name))
			d.parent.children = append(d.parent.children, d)
		}
	}
	return d
}

func (d *pseudoDir) name() string { return d.path[strings.LastIndexByte(d.path, '/')+1:] }

func (d *pseudoDir) cookie() uint64 { return cfs.Cookie(d.name()) }

// visible reports whether the directory leads to an export that admits the client.
func (d *pseudoDir) visible(from netip.AddrPort) bool {
	return slices.ContainsFunc(d.exports, func(e *export.Export) bool { return e.Admits(from) })
}

// attr returns the directory's attributes. Its times, and so its change attribute, are those of the
// last change of the exports.
func (d *pseudoDir) attr(builtNS int64) cfs.Attr {
	return cfs.Attr{
		Ino: cfs.Ino(d.id), Mode: cfs.ModeDir | 0o555, Nlink: 2,
		AtimeNS: builtNS, MtimeNS: builtNS, CtimeNS: builtNS, BtimeNS: builtNS,
	}
}
