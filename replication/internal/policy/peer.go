package policy

import (
	"maps"
	"slices"
	"sync"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/repl"
)

// entry is a policy of the peer, with this site's user and group IDs.
type entry struct {
	record
	read repl.PolicyState // in which the peer had it
	// hasPrivileges is the Request.Privileges with which it was read.
	hasPrivileges bool
}

// peerTable is the copy of the peer's policies. It is safe for concurrent use.
type peerTable struct {
	mu   sync.Mutex
	dirs map[cfs.Ino]map[repl.PolicyKey]entry // the grants are under 0
}

func (t *peerTable) put(e entry) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if e.Dir != 0 && e.Removed {
		delete(t.dirs, e.Dir)
		return
	}
	if t.dirs == nil {
		t.dirs = map[cfs.Ino]map[repl.PolicyKey]entry{}
	}
	if t.dirs[e.Dir] == nil {
		t.dirs[e.Dir] = map[repl.PolicyKey]entry{}
	}
	t.dirs[e.Dir][e.PolicyKey] = e
}

// replace takes over the entries of another table.
func (t *peerTable) replace(with *peerTable) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.dirs = with.dirs
}

// get is like fsm.Policies.Get.
func (t *peerTable) get(k repl.PolicyKey) entry {
	t.mu.Lock()
	defer t.mu.Unlock()
	e, ok := t.dirs[k.Dir][k]
	if !ok {
		e.PolicyKey, e.Removed = k, k.Dir == 0 || t.dirs[k.Dir] == nil
	}
	return e
}

func (t *peerTable) keysIn(dir cfs.Ino) []repl.PolicyKey {
	t.mu.Lock()
	defer t.mu.Unlock()
	return slices.Collect(maps.Keys(t.dirs[dir]))
}

// grantsOf is like fsm.Policies.GrantsOf.
func (t *peerTable) grantsOf(dir cfs.Ino) map[string]cfs.GrantMode {
	t.mu.Lock()
	defer t.mu.Unlock()
	modes := map[string]cfs.GrantMode{}
	for _, e := range t.dirs[0] {
		if mode := e.Mode(dir); mode != cfs.GrantNone {
			modes[e.Grant] = mode
		}
	}
	return modes
}
