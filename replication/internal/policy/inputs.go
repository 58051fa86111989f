package policy

import (
	"slices"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/repl"
)

// grantInputs records the parts of this site's state on which the plans of some grants depend.
// Checking them is cheaper than planning again, which loads all grants.
type grantInputs struct {
	state   repl.PolicyState
	arrived map[repl.PolicyState]bool // see planner.arrived
	dirs    map[cfs.Ino]dirState
}

// dirState is what a plan reads about a directory that a grant lists.
type dirState struct {
	path   string
	volume cfs.VolumeID
	state  cfs.VolumeState
	roots  []cfs.Ino // see fsm.Policies.Roots
}

func (p *planner) dirState(dir cfs.Ino) dirState {
	volume, state := p.policies.Volume(dir)
	return dirState{p.local.Path(dir), volume, state, p.policies.Roots(dir)}
}

func (d dirState) equal(o dirState) bool {
	return d.path == o.path && d.volume == o.volume && d.state == o.state && slices.Equal(d.roots, o.roots)
}

func newGrantInputs(p *planner) *grantInputs {
	return &grantInputs{p.state, map[repl.PolicyState]bool{}, map[cfs.Ino]dirState{}}
}

// add records the inputs of planner.grant for a key.
func (in *grantInputs) add(p *planner, k repl.PolicyKey) {
	mine, theirs := p.policies.Get(k), p.peer.get(k)
	in.arrived[theirs.read] = p.arrived(theirs.read)
	for _, g := range slices.Concat(mine.Paths, theirs.Paths) {
		in.dirs[g.Root] = p.dirState(g.Root)
	}
}

// changed reports whether a plan may be different now. It does not check the peer's policies.
func (in *grantInputs) changed(p *planner) bool {
	state := p.state
	state.Position = in.state.Position // It advances with every write, and no plan reads it.
	if state != in.state {
		return true
	}
	for read, arrived := range in.arrived {
		if p.arrived(read) != arrived {
			return true
		}
	}
	for dir, was := range in.dirs {
		if !was.equal(p.dirState(dir)) {
			return true
		}
	}
	return false
}
