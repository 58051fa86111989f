package client

import (
	"context"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client/internal/metacache"
	"github.com/claudefs/claudefs/internal/chanlock"
)

// Dir is an open directory whose entries are numbered from 0 in name order, without "." and "..".
// A position is valid only within one Dir; see [DirStream] for positions that outlive it.
type Dir struct {
	c      *Client
	ino    cfs.Ino
	mu     chanlock.Mutex
	parent cfs.Ino
	starts []pageStart     // of the pages read so far; the last is that of page
	page   *metacache.Page // nil before the first read, and after Rewind
	rest   *metacache.Page // the cached entries after page, or nil
}

// pageStart locates a page of a Dir.
type pageStart struct {
	pos   uint64 // of its first entry
	after metacache.Pos
}

// OpenDir opens a directory for listing in name order.
func (c *Client) OpenDir(ctx context.Context, i cfs.Ino) (*Dir, error) {
	d := &Dir{c: c, ino: i}
	if _, _, err := d.At(ctx, 0); err != nil {
		return nil, err
	}
	return d, nil
}

// Parent is the directory's parent; the root's is itself.
func (d *Dir) Parent() cfs.Ino { return d.parent }

// Rewind makes the next read of position 0 see the directory as it is then.
func (d *Dir) Rewind() {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.starts, d.page, d.rest = nil, nil, nil
}

// At returns the entry at a position, with its attributes if they are leased. It returns false
// after the last entry.
func (d *Dir) At(ctx context.Context, pos uint64) (cfs.Dirent, bool, error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	for {
		next, keep := pageStart{after: metacache.Pos{Order: metacache.ByName}}, 0
		if d.page != nil {
			keep = len(d.starts)
			first := d.starts[keep-1].pos
			switch end := first + uint64(len(d.page.Entries)); {
			case pos < first:
				for keep--; d.starts[keep].pos > pos; {
					keep--
				}
				next = d.starts[keep]
			case pos < end:
				e := d.page.Entries[pos-first]
				e.Attr = d.c.local.listedAttr(d.ino, d.page, &e)
				return e, true, nil
			case d.page.More:
				next = pageStart{end, d.page.End()}
			default:
				return cfs.Dirent{}, false, nil
			}
		}
		if err := d.load(ctx, next.after); err != nil {
			return cfs.Dirent{}, false, err
		}
		d.starts = append(d.starts[:keep], next)
	}
}

// load makes the entries after a position the current page.
func (d *Dir) load(ctx context.Context, after metacache.Pos) (err error) {
	p := d.rest
	if p == nil || p.After != after {
		if p, err = d.c.listPage(ctx, d.ino, after, freeAttrs); err != nil {
			return err
		}
	}
	d.page, d.rest, d.parent = p, nil, p.Parent
	if len(p.Entries) > dirPage {
		rest := *p
		p.Entries, p.More = p.Entries[:dirPage], true
		rest.After, rest.Entries = p.End(), rest.Entries[dirPage:]
		d.rest = &rest
	}
	return nil
}

// ReadDirAfter returns some of the entries whose names follow a name, in name order, with their
// attributes if those are leased. An empty name is the start. The result is empty at the end.
func (c *Client) ReadDirAfter(ctx context.Context, dir cfs.Ino, name string) ([]cfs.Dirent, error) {
	p, err := c.listPage(ctx, dir, metacache.Pos{Order: metacache.ByName, Name: name}, recallAttrs)
	if err != nil {
		return nil, err
	}
	entries := make([]cfs.Dirent, min(len(p.Entries), dirPage))
	for i := range entries {
		entries[i] = p.Entries[i]
		entries[i].Attr = c.local.listedAttr(dir, p, &entries[i])
	}
	return entries, nil
}
