package metacache

import "hash/maphash"

// A listing that outgrows its limit spills: it keeps only a hash of each name so far. That is
// enough to prove that a new name is free, so creates in a directory of any size can be queued.

// maxSpilledAll bounds the hashes in all listings, at about 10 bytes each.
const maxSpilledAll = 8 << 20

func (c *Cache) hashName(name string) uint32 { return uint32(maphash.String(c.seed, name)) }

// spillLocked replaces the names of a stored listing with their hashes, and reports whether it
// could.
func (l *listing) spillLocked(c *Cache) bool {
	if l.changing > 0 || c.spilled.Load()+int64(len(l.names)) > maxSpilledAll {
		return false
	}
	if l.spilled == nil {
		l.spilled = make(map[uint32]struct{}, len(l.names))
	}
	c.account(l, -1)
	for name := range l.names {
		l.spilled[c.hashName(name)] = struct{}{}
	}
	l.names, l.byCookie = map[string]Entry{}, nil
	c.account(l, 1)
	return true
}

// account adds a listing to the totals of the cache, or subtracts it.
func (c *Cache) account(l *listing, sign int) {
	c.names.Add(int64(sign * len(l.names)))
	c.spilled.Add(int64(sign * len(l.spilled)))
}

// find returns the entry of a name, which is zero for an absent one. It returns false if that is
// unknown.
func (l *listing) find(c *Cache, name string) (Entry, bool) {
	e, has := l.names[name]
	if has || l.partial || l.spilled == nil || name == "" {
		return e, has || !l.partial
	}
	_, mayExist := l.spilled[c.hashName(name)]
	return e, !mayExist
}

// hasAllNames reports whether the listing can be enumerated.
func (l *listing) hasAllNames() bool { return !l.partial && l.spilled == nil }
