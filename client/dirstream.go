package client

import (
	"context"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client/internal/ctxsync"
	"github.com/claudefs/claudefs/client/internal/metacache"
)

// DirStream lists a directory in the order of [cfs.Cookie], without "." and "..". A listing may be
// resumed at any cookie, in any stream and on any client, and returns each name that exists
// throughout exactly once. A DirStream is not safe for concurrent use.
type DirStream struct {
	c    *Client
	ino  cfs.Ino
	page *metacache.Page // nil before the first read, and after Rewind
	// next delivers the page after page, or nil if that failed. It is nil unless one is being
	// prefetched.
	next chan *metacache.Page
}

// OpenDirStream returns a stream of a directory's entries. It does not contact the cluster.
func (c *Client) OpenDirStream(dir cfs.Ino) *DirStream { return &DirStream{c: c, ino: dir} }

// Rewind discards the buffered entries, so that the next Read sees the directory as it is then.
func (s *DirStream) Rewind() { s.page, s.next = nil, nil }

// Parent returns the directory's parent. The root is its own parent.
func (s *DirStream) Parent(ctx context.Context) (cfs.Ino, error) {
	if s.page == nil {
		if err := s.load(ctx, metacache.Pos{}, false); err != nil {
			return 0, err
		}
	}
	return s.page.Parent, nil
}

// Read calls yield for each entry whose cookie is above after, until yield returns false or the
// directory ends. A cookie below [cfs.MinCookie] is the start. If withAttrs is set, the entries
// have their attributes where those can be leased.
func (s *DirStream) Read(ctx context.Context, after uint64, withAttrs bool, yield func(e cfs.Dirent, cookie uint64) bool) error {
	if after >= cfs.MaxCookie {
		return nil
	}
	pos := metacache.Pos{Key: max(after+1, cfs.MinCookie)}
	if !s.reaches(pos) {
		if err := s.load(ctx, pos, withAttrs); err != nil {
			return err
		}
	}
	for {
		for _, e := range metacache.EntriesAfter(s.page.Entries, pos) {
			if withAttrs {
				e.Attr = s.c.local.listedAttr(s.ino, s.page, &e)
			}
			if !yield(e, cfs.Cookie(e.Name)) {
				return nil
			}
		}
		if !s.page.More {
			return nil
		}
		if err := s.load(ctx, s.page.End(), withAttrs); err != nil {
			return err
		}
	}
}

// reaches reports whether pos lies in the buffered page, or directly after it.
func (s *DirStream) reaches(pos metacache.Pos) bool {
	p := s.page
	if p == nil || pos.Compare(p.After) < 0 && !p.After.IsStart() {
		return false
	}
	return !p.More || pos.Key <= p.End().Key+1
}

func (s *DirStream) load(ctx context.Context, after metacache.Pos, withAttrs bool) error {
	mode := noAttrs
	switch {
	case after.IsStart():
		// Most directories fit one page, and most listings are followed by a stat of each entry. The
		// kernel always asks for attributes here, so that is no reason to recall other clients' leases.
		mode = s.c.firstPageMode()
	case withAttrs:
		mode = recallAttrs
	}
	var p *metacache.Page
	if s.next != nil && after == s.page.End() {
		select {
		case p = <-s.next:
		case <-ctx.Done():
			return ctxsync.Error(ctx, "read directory")
		}
	}
	if s.next = nil; p == nil {
		var err error
		if p, err = s.c.listPage(ctx, s.ino, after, mode); err != nil {
			return err
		}
	}
	// Only a stream that has passed the end of a page is likely to be read further.
	if mode == recallAttrs && p.More && s.page != nil && after == s.page.End() {
		s.prefetch(p.End())
	}
	s.page = p
	return nil
}

// prefetch fetches the entries after a position, with their attributes, while the caller examines
// the current page. If that fails, load tries again and reports the error.
func (s *DirStream) prefetch(after metacache.Pos) {
	next := make(chan *metacache.Page, 1)
	s.next = next
	s.c.wg.Go(func() {
		p, _ := s.c.listPage(s.c.ctx, s.ino, after, recallAttrs)
		next <- p
	})
}
