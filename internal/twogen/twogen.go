// Package twogen provides a bounded map that approximates LRU eviction with two generations.
package twogen

// Map is empty as its zero value, and is not safe for concurrent use.
type Map[K comparable, V any] struct {
	young, old map[K]V
	rotated    bool // since the last DropIdle
}

// Get returns a value, and moves it to the young generation.
func (g *Map[K, V]) Get(k K, bound int) (V, bool) {
	if v, ok := g.young[k]; ok {
		return v, true
	}
	v, ok := g.old[k]
	if ok {
		g.Put(k, v, bound)
	}
	return v, ok
}

// Peek returns a value without counting that as a use.
func (g *Map[K, V]) Peek(k K) (V, bool) {
	if v, ok := g.young[k]; ok {
		return v, true
	}
	v, ok := g.old[k]
	return v, ok
}

// Put stores a value. It rotates first if the young generation has bound entries.
func (g *Map[K, V]) Put(k K, v V, bound int) {
	if g.young == nil || len(g.young) >= bound {
		g.Rotate()
	}
	g.young[k] = v
}

// Rotate drops the old generation, and starts a new young one.
func (g *Map[K, V]) Rotate() { g.old, g.young, g.rotated = g.young, make(map[K]V), len(g.young) > 0 }

// DropIdle drops entries that have not been used since its last call.
func (g *Map[K, V]) DropIdle() {
	if !g.rotated { // Otherwise they are gone already, and the old generation is recent.
		g.Rotate()
	}
	g.rotated = false
}

// Delete removes a key.
func (g *Map[K, V]) Delete(k K) {
	delete(g.young, k)
	delete(g.old, k)
}

// Recent is like Peek, but searches only the young generation.
func (g *Map[K, V]) Recent(k K) (V, bool) {
	v, ok := g.young[k]
	return v, ok
}

// RecentLen returns the size of the young generation.
func (g *Map[K, V]) RecentLen() int { return len(g.young) }

// All yields the entries of both generations, without keeping any longer.
func (g *Map[K, V]) All(yield func(K, V) bool) {
	for k, v := range g.young {
		if !yield(k, v) {
			return
		}
	}
	for k, v := range g.old {
		if _, replaced := g.young[k]; !replaced && !yield(k, v) {
			return
		}
	}
}
