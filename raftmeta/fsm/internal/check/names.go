package check

import (
	"bytes"
	"cmp"
	"slices"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/raftmeta/fsm/internal/schema"
)

// namespaceTallies compare the directory entries with the three tables that repeat them.
type namespaceTallies struct {
	names tally // by inode: its link count, type and parent
	links tally // by inode: the names that it records
	index tally // by entry: its index row
	// The migrations have given the entries below these keys their links and their index rows.
	linkedEnd, indexedEnd []byte
}

// nameFact says that an inode of some type has a name in dir. Only a directory knows its parent.
func nameFact(i cfs.Ino, typ uint32, dir cfs.Ino) uint64 {
	if typ != cfs.ModeDir {
		dir = 0
	}
	return hashOf(uint64(i), uint64(typ), uint64(dir))
}

func subdirFact(dir cfs.Ino) uint64 { return hashOf(uint64(dir)) }

// entryHash identifies a name in a directory.
func entryHash[T string | []byte](dir cfs.Ino, name T) uint64 {
	return hashOf(uint64(dir), hashOfBytes(name))
}

func (s *namespaceTallies) addLink(i cfs.Ino, l cfs.Link) {
	s.links.add(uint64(i), hashOf(uint64(i), entryHash(l.Dir, l.Name)), 1)
}

// namespace checks inodes, directory entries, their index and the inodes' links.
func (c *checker) namespace() {
	rows := c.counters[schema.Inodes]
	s := &namespaceTallies{
		names: newTally(rows), links: newTally(rows), index: newTally(rows),
		linkedEnd: c.migratedEnd(cfs.LevelVolumes, schema.Unlinked), indexedEnd: c.migratedEnd(cfs.LevelDirectories, schema.Unindexed),
	}
	c.tallyInodes(s)
	c.tallyEntries(s)
	c.tallyIndex(s.index)
	c.each(schema.PrefixLink, func(k, v []byte) {
		if l, ok := schema.DecodeLink(k, v); ok {
			s.addLink(schema.InoAt(k, 1), l)
		} else {
			c.fault("invalid link record %q", k)
		}
	})
	if !s.names.balanced() {
		c.recountNames(s.names)
	}
	if !s.index.balanced() {
		c.compareIndex(s.index, s.indexedEnd)
	}
	if !s.links.balanced() {
		c.compareLinks(s.links, s.linkedEnd)
	}
}

// migratedEnd returns the key of the first entry that the migration to a level has not reached.
func (c *checker) migratedEnd(level cfs.Level, mark string) []byte {
	if c.level < level {
		return []byte{schema.PrefixDirent}
	}
	if from, ok := c.state.Get(schema.CounterKey(mark)); ok {
		return bytes.Clone(from)
	}
	return []byte{schema.PrefixDirent + 1}
}

// validInode decodes a row of the inode table, or returns nil.
func validInode(k, v []byte) *schema.Inode {
	if n, ok := schema.DecodeInode(v); ok && len(k) == 9 && uint64(n.Ino) == schema.Uint64(k[1:]) {
		return n
	}
	return nil
}

func (c *checker) tallyInodes(s *namespaceTallies) {
	c.each(schema.PrefixInode, func(k, v []byte) {
		n := validInode(k, v)
		if n == nil {
			c.fault("invalid inode record %x", k)
			return
		}
		c.inode(n)
		key, names := uint64(n.Ino), uint64(n.Nlink)
		if n.IsDir() {
			s.names.add(key, subdirFact(n.Ino), names-2)
			names = 1
		}
		if n.Ino == cfs.RootIno {
			names--
		}
		s.names.add(key, nameFact(n.Ino, n.Mode&cfs.ModeType, n.Parent), names)
		if n.Extended && n.Link.Dir != 0 {
			s.addLink(n.Ino, n.Link)
		}
	})
}

// inode checks an inode against the rows that have its number as their key.
func (c *checker) inode(n *schema.Inode) {
	c.report.Inodes++
	c.stored += n.Stored
	c.extension(n)
	if n.Ino.Counter() >= c.counters[schema.NextIno] {
		c.fault("inode %d is not below the next inode number %d", n.Ino, c.counters[schema.NextIno])
	}
	if n.Mode&cfs.ModeType == cfs.ModeSymlink && !c.has(schema.TargetKey(n.Ino)) {
		c.fault("symbolic link %d has no target", n.Ino)
	}
	if queued := c.isQueued(n.Ino, n.Map); queued != (n.Cut > 0) {
		c.fault("inode %d: pending truncation at %d is inconsistent with the deletion queue (queued: %v)", n.Ino, n.Cut, queued)
	}
	for _, name := range [...]string{cfs.XattrACLAccess, cfs.XattrACLDefault} {
		if n.Flags&schema.ACLFlag(name) != 0 && !c.has(schema.XattrKey(n.Ino, name)) {
			c.fault("inode %d is flagged as having %s, which is missing", n.Ino, name)
		}
	}
	if n.Flags&schema.HasDigest != 0 && !c.has(schema.XattrKey(n.Ino, cfs.XattrDigest)) {
		c.fault("inode %d is flagged as having a digest, which is missing", n.Ino)
	}
	if n.Hints != 0 && c.level < cfs.LevelContainment || n.Hints&schema.SoleInline != 0 && (n.Stored == 0 || n.Cut > 0) {
		c.fault("inode %d: hints %d contradict its other fields or the feature level", n.Ino, n.Hints)
	}
	if n.Nlink == 0 && !c.state.AnyKey(schema.Key(schema.PrefixHold, uint64(n.Ino))) {
		c.fault("inode %d has no name and is not held open", n.Ino)
	}
}

func (c *checker) tallyEntries(s *namespaceTallies) {
	var parent *schema.Inode
	last := cfs.Ino(0)
	c.each(schema.PrefixDirent, func(k, v []byte) {
		d, ok := schema.DecodeDirent(v)
		if !ok || len(k) < 10 {
			c.fault("invalid entry record %q", k)
			return
		}
		dir := schema.InoAt(k, 1)
		if parent == nil || dir != last {
			if parent, ok = c.lookup(schema.InodeKey(dir), schema.DecodeInode); !ok || !parent.IsDir() {
				c.fault("entry %q: parent inode %d is not a directory", k, dir)
				parent = &schema.Inode{}
			}
			last = dir
		}
		entry, linked := entryHash(dir, k[9:]), bytes.Compare(k, s.linkedEnd) < 0
		s.names.remove(uint64(d.Ino), nameFact(d.Ino, d.Mode, dir), 1)
		if d.Mode == cfs.ModeDir {
			s.names.remove(uint64(dir), subdirFact(dir), 1)
		}
		if linked {
			s.links.remove(uint64(d.Ino), hashOf(uint64(d.Ino), entry), 1)
		}
		if linked && d.Mode == cfs.ModeDir {
			c.subdirVolume(parent, d.Ino)
		}
		if bytes.Compare(k, s.indexedEnd) < 0 {
			s.index.remove(entry, hashOf(entry, hashOfBytes(v)), 1)
		}
	})
}

func (c *checker) tallyIndex(index tally) {
	leveled := c.level >= cfs.LevelDirectories
	c.each(schema.PrefixCookie, func(k, v []byte) {
		if !leveled || len(k) <= schema.CookieKeyPrefix || schema.Uint64(k[9:]) != cfs.Cookie(string(k[schema.CookieKeyPrefix:])) {
			c.fault("invalid index row %q", k)
			return
		}
		entry := entryHash(schema.InoAt(k, 1), k[schema.CookieKeyPrefix:])
		index.add(entry, hashOf(entry, hashOfBytes(v)), 1)
	})
}

// compareIndex reports the entries and index rows that do not match.
func (c *checker) compareIndex(index tally, indexedEnd []byte) {
	c.each(schema.PrefixCookie, func(k, v []byte) {
		if len(k) <= schema.CookieKeyPrefix {
			return
		}
		dir, name := schema.InoAt(k, 1), k[schema.CookieKeyPrefix:]
		if !index.differs(entryHash(dir, name)) {
			return
		}
		if entry, _ := c.state.Get(schema.DirentKey(dir, string(name))); !bytes.Equal(entry, v) {
			c.fault("index row %q does not match an entry", k)
		}
	})
	c.entriesBelow(indexedEnd, func(k []byte, dir cfs.Ino, _ schema.Dirent) {
		if index.differs(entryHash(dir, k[9:])) && !c.has(schema.IndexKey(dir, string(k[9:]))) {
			c.fault("entry %q has no index row", k)
		}
	})
}

// entriesBelow calls fn for each valid directory entry below a key.
func (c *checker) entriesBelow(end []byte, fn func(k []byte, dir cfs.Ino, d schema.Dirent)) {
	c.state.Scan([]byte{schema.PrefixDirent}, end, func(k, v []byte) bool {
		if d, ok := schema.DecodeDirent(v); ok && len(k) > 9 {
			fn(k, schema.InoAt(k, 1), d)
		}
		return c.state.Err() == nil
	})
}

// compareLinks reports the entries and links that do not match.
func (c *checker) compareLinks(links tally, linkedEnd []byte) {
	compare := func(i cfs.Ino, l cfs.Link) {
		if !links.differs(uint64(i)) {
			return
		}
		if d, ok := c.lookup(schema.DirentKey(l.Dir, l.Name), schema.DecodeDirent); !ok || d.Ino != i {
			c.fault("inode %d records the name %q in directory %d, which is not its own", i, l.Name, l.Dir)
		}
	}
	c.each(schema.PrefixInode, func(k, v []byte) {
		if n := validInode(k, v); n != nil && n.Extended && n.Link.Dir != 0 {
			compare(n.Ino, n.Link)
		}
	})
	c.each(schema.PrefixLink, func(k, v []byte) {
		if l, ok := schema.DecodeLink(k, v); ok {
			compare(schema.InoAt(k, 1), l)
		}
	})
	c.entriesBelow(linkedEnd, func(k []byte, dir cfs.Ino, d schema.Dirent) {
		if !links.differs(uint64(d.Ino)) {
			return
		}
		if n, ok := c.lookup(schema.InodeKey(d.Ino), schema.DecodeInode); ok && (n.Link.Dir != dir || n.Link.Name != string(k[9:])) && !c.has(schema.LinkKey(n.Ino, dir, string(k[9:]))) {
			c.fault("entry %q is not among the links of inode %d", k, n.Ino)
		}
	})
}

// nameCount is an inode and the entries that were found for it.
type nameCount struct {
	ino, parent    cfs.Ino
	mode, nlink    uint32
	names, subdirs uint32
}

// recountNames counts the entries of the inodes about which the tables may disagree, a batch of
// them at a time.
func (c *checker) recountNames(names tally) {
	for lo, more := cfs.Ino(0), true; more && c.wantsFaults(lo == 0); {
		var batch []nameCount
		hi := ^cfs.Ino(0)
		more = false
		c.state.Scan(schema.InodeKey(lo), []byte{schema.PrefixInode + 1}, func(k, v []byte) bool {
			n := validInode(k, v)
			switch {
			case n == nil || !names.differs(uint64(n.Ino)):
			case len(batch) == c.batch:
				hi, more = n.Ino-1, true
			default:
				batch = append(batch, nameCount{ino: n.Ino, parent: n.Parent, mode: n.Mode, nlink: n.Nlink})
			}
			return !more
		})
		c.countEntries(batch, func(i cfs.Ino) bool { return lo <= i && i <= hi && names.differs(uint64(i)) })
		for i := range batch {
			c.linkCount(&batch[i])
		}
		lo = hi + 1
	}
}

// countEntries counts the entries of a batch, which has every existing inode that covers accepts.
func (c *checker) countEntries(batch []nameCount, covers func(cfs.Ino) bool) {
	find := func(i cfs.Ino) *nameCount {
		at, ok := slices.BinarySearchFunc(batch, i, func(n nameCount, i cfs.Ino) int { return cmp.Compare(n.ino, i) })
		if !ok {
			return nil
		}
		return &batch[at]
	}
	c.entriesBelow([]byte{schema.PrefixDirent + 1}, func(k []byte, dir cfs.Ino, d schema.Dirent) {
		if d.Mode == cfs.ModeDir {
			if parent := find(dir); parent != nil {
				parent.subdirs++
			}
		}
		if !covers(d.Ino) {
			return
		}
		n := find(d.Ino)
		switch {
		case n == nil:
			c.fault("entry %q: inode %d does not exist", k, d.Ino)
			return
		case d.Mode != n.mode&cfs.ModeType:
			c.fault("entry %q has type %o, but its inode has %o", k, d.Mode, n.mode)
		case d.Mode == cfs.ModeDir && n.parent != dir:
			c.fault("entry %q: directory %d has parent %d", k, n.ino, n.parent)
		}
		n.names++
	})
}

// linkCount compares an inode's link count with the entries that were found.
func (c *checker) linkCount(n *nameCount) {
	want := n.names
	if n.ino == cfs.RootIno {
		want++
	}
	if n.mode&cfs.ModeType == cfs.ModeDir {
		if want != 1 {
			c.fault("directory %d is referenced by %d entries", n.ino, want)
		}
		want = 2 + n.subdirs
	}
	if n.nlink != want {
		c.fault("inode %d: nlink %d, want %d", n.ino, n.nlink, want)
	}
}
