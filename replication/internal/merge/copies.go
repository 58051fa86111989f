package merge

import (
	"cmp"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/conflictname"
	"github.com/claudefs/claudefs/internal/repl"
)

// A conflict name is ".NAME.cfs-conflict-SITE-INO", with a "+" for each time that it was taken.
const (
	// maxSite bounds SITE, so that the whole fits cfs.MaxName with room for "+".
	maxSite = 40
	// maxCopyLooks bounds the entries that are examined for the copies of one name.
	maxCopyLooks = 4096
)

// conflictName returns a free name beside a place, for an inode whose change at a site has lost.
func (p *Planner) conflictName(at repl.Place, site uint8, i cfs.Ino) string {
	label := strings.NewReplacer("/", "_", "\x00", "_", conflictname.Tag, "_").Replace(cmp.Or(p.Names[site&1], strconv.Itoa(int(site))))
	return p.freeName(at.Dir, fmt.Sprintf("%s%s-%d", conflictname.Prefix(at.Name), conflictname.Shorten(label, maxSite), uint64(i)))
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
	prefix, ok := conflictname.CutPrefix(c.Kept)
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
