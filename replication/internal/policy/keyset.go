package policy

import (
	"maps"
	"slices"

	"github.com/claudefs/claudefs/internal/repl"
)

type keySet map[repl.PolicyKey]bool

func (s keySet) sorted() []repl.PolicyKey {
	return slices.SortedFunc(maps.Keys(s), repl.PolicyKey.Compare)
}

// first returns the n lowest keys in order, without sorting the others.
func (s keySet) first(n int) []repl.PolicyKey {
	var keys []repl.PolicyKey
	for k := range s {
		if at, _ := slices.BinarySearchFunc(keys, k, repl.PolicyKey.Compare); at < n {
			keys = slices.Insert(keys[:min(len(keys), n-1)], at, k)
		}
	}
	return keys
}

func (s keySet) add(keys ...repl.PolicyKey) {
	for _, k := range keys {
		s[k] = true
	}
}

func (s keySet) set(k repl.PolicyKey, member bool) {
	if delete(s, k); member {
		s[k] = true
	}
}
