package fsm

import "github.com/claudefs/claudefs/cfs"

const (
	// maxPathLooks bounds the directories that one command reads for their paths.
	maxPathLooks = 8192
	// maxDirPath bounds such a path, in bytes. Like maxPathLooks, it is part of the replicated
	// behaviour.
	maxDirPath = 4096
)

// dirPaths finds the paths of directories for the operations of one command, which mostly share
// their ancestors. The zero value is ready.
type dirPaths struct {
	known map[cfs.Ino]dirPath
	looks int
}

type dirPath struct {
	path string // empty if it is unknown, or beyond a limit
	// leased is set if a session has the exclusive lease of the directory or of an ancestor, and so
	// may have queued a rename that changes the path.
	leased bool
}

// of returns the path of a directory.
func (p *dirPaths) of(vw *view, dir cfs.Ino) dirPath {
	if dir == cfs.RootIno {
		return dirPath{path: "/"}
	}
	found, ok := p.known[dir]
	if ok || p.looks >= maxPathLooks {
		return found
	}
	p.looks++
	if n, ok := vw.inode(dir); ok && n.Link.Dir != 0 {
		name, leased := n.Link.Name, vw.owner(&n.Attr) != 0
		switch found = p.of(vw, n.Link.Dir); {
		case found.path == "" || len(found.path)+len(name) >= maxDirPath:
			found.path = ""
		case found.path == "/":
			found.path += name
		default:
			found.path += "/" + name
		}
		found.leased = found.leased || leased
	}
	if p.known == nil {
		p.known = map[cfs.Ino]dirPath{}
	}
	p.known[dir] = found
	return found
}

// forget must follow the rename of a directory.
func (p *dirPaths) forget() { clear(p.known) }
