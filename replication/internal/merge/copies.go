package merge

import (
	"cmp"
	"fmt"
	"hash/crc32"
	"slices"
	"strconv"
	"strings"
	"unicode/utf8"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/repl"
)

// A conflict name is ".NAME.cfs-conflict-SITE-INO", with a "+" for each time that it was taken.
const (
	conflictTag = ".cfs-conflict-"
	// maxBase and maxSite bound NAME and SITE, so that the whole fits cfs.MaxName with room for "+".
	maxBase = 160
	maxSite = 40
	// maxCopyLooks bounds the entries that are examined for the copies of one name.
	maxCopyLooks = 4096
)

// copyPrefix returns the part of a conflict name that all copies of one name share.
func copyPrefix(name string) (prefix string, ok bool) {
	at := strings.LastIndex(name, conflictTag)
	if at < 2 || name[0] != '.' {
		return "", false
	}
	return name[:at+len(conflictTag)], true
}

// shorten cuts s to at most n bytes, and not within a character if it is UTF-8.
func shorten(s string, n int) string {
	if len(s) <= n {
		return s
	}
	for cut := n; cut > n-utf8.UTFMax; cut-- {
		if utf8.RuneStart(s[cut]) {
			return s[:cut]
		}
	}
	return s[:n]
}

// conflictPrefix returns the start of all conflict names for a name.
func conflictPrefix(base string) string {
	if prefix, ok := copyPrefix(base); ok {
		base = prefix[1 : len(prefix)-len(conflictTag)]
	}
	if len(base) > maxBase {
		base = fmt.Sprintf("%s~%08x", shorten(base, maxBase-9), crc32.ChecksumIEEE([]byte(base)))
	}
	return "." + base + conflictTag
}

// conflictName returns a free name beside a place, for an inode whose change at a site has lost.
func (p *Planner) conflictName(at repl.Place, site uint8, i cfs.Ino) string {
	label := strings.NewReplacer("/", "_", "\x00", "_", conflictTag, "_").Replace(cmp.Or(p.Names[site&1], strconv.Itoa(int(site))))
	return p.freeName(at.Dir, fmt.Sprintf("%s%s-%d", conflictPrefix(at.Name), shorten(label, maxSite), uint64(i)))
}

// freeName returns name, with a suffix if a user has taken it.
func (p *Planner) freeName(dir cfs.Ino, name string) string {
	const pluses = 8
	try := name
	for n := 1; len(p.at(repl.Place{Dir: dir, Name: try})) > 0; n++ {
		if try += "+"; n > pluses {
			try = name + "+" + strconv.Itoa(n)
		}
	}
	return try
}

// write returns the version of a change that this site makes as a user would.
func (p *Planner) write(old cfs.Version) cfs.Version {
	v := cfs.Version{Time: max(p.Clock, old.Time+1), Site: p.Site, Seen: old.Seen}
	v.Seen[p.Site], p.Clock = v.Time, v.Time+1
	return v
}

// keepContent gives the stored content of a file, which has lost, to a new file beside it.
func (a *attempt) keepContent(n *node) {
	at, mine := n.firstLink().Place, &n.stored
	conflict := repl.Conflict{Kind: repl.ConflictContent, Ino: n.ino(), Time: n.before.content.Time, Site: n.before.content.Site, Dir: at.Dir, Name: at.Name}
	if mine.Birth == nil || mine.Content.Size == 0 {
		a.found = append(a.found, conflict)
		return
	}
	if conflict.Ino = a.NewIno(); conflict.Ino == 0 {
		a.err = ErrNoNumber
		return
	}
	conflict.Kept = a.conflictName(at, conflict.Site, conflict.Ino)
	v := a.write(cfs.Version{})
	permissions := *mine.Permissions
	permissions.Version = v
	whole := &repl.Inode{
		Birth: mine.Birth, Permissions: &permissions, Times: &repl.Times{Version: v, MtimeNS: mine.Times.MtimeNS},
		Content: &repl.Content{Version: v, Whole: true, Omitted: true, Size: mine.Content.Size, Digest: mine.Content.Digest},
	}
	kept := a.enter(conflict.Ino)
	a.adopt(kept, whole, Source{CopyOf: n.ino(), Version: mine.Content.Version})
	l := kept.link(0)
	a.setLink(l, repl.Link{Place: repl.Place{Dir: at.Dir, Name: conflict.Kept}, Version: v})
	kept.publishInode, l.publish, a.copied = true, true, true
	a.found = append(a.found, conflict)
}

// boundCopies deletes the oldest conflict copies of a name that has just got one more than allowed.
// It spares directories, and files that a user has given this name or another one.
func (a *attempt) boundCopies(c repl.Conflict) {
	prefix, ok := copyPrefix(c.Kept)
	if !ok {
		return
	}
	for _, e := range a.local.Entries(c.Dir, prefix, "", maxCopyLooks) {
		a.node(e.Ino)
	}
	var others []*link
	for _, l := range a.copies[repl.Place{Dir: c.Dir, Name: prefix}] {
		n := l.node
		own := strings.HasSuffix(strings.TrimRight(l.Name, "+"), "-"+strconv.FormatUint(uint64(n.ino()), 10))
		if l.Dir == c.Dir && strings.HasPrefix(l.Name, prefix) && own && n.live == 1 && !n.is(cfs.ModeDir) && n.ino() != c.Ino && len(n.edits) == 0 {
			others = append(others, l)
		}
	}
	slices.SortFunc(others, func(x, y *link) int { return cmp.Or(repl.Compare(x.node.content, y.node.content), byIdentity(x, y)) })
	for _, l := range others[:max(0, len(others)+1-a.Copies)] {
		content := l.node.content
		a.found = append(a.found, repl.Conflict{Kind: repl.ConflictDropped, Ino: l.node.ino(), Time: content.Time, Site: content.Site, Dir: c.Dir, Name: c.Name, Kept: l.Name})
		a.setLink(l, repl.Link{ID: l.ID, Version: a.write(l.Version), Saw: content.Seen})
		l.publish = true
	}
}
