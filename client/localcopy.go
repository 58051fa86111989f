package client

import (
	"context"

	"github.com/claudefs/claudefs/cfs"
)

// Committed returns the attributes of the committed version that a Read would return now. A front
// end that has a local copy of that version may serve a read from it, with the coherence of Read.
// ok is false if this client has uncommitted changes of the file. Otherwise the call counts as a
// read for the access time.
func (f *File) Committed(ctx context.Context) (a cfs.Attr, ok bool, err error) {
	n := f.n
	// The extents are leased together with the content, which the attributes alone are not.
	if _, err := n.extentsAt(ctx, 0); err != nil {
		return cfs.Attr{}, false, err
	}
	if err := n.awaitOvertaken(ctx, n.gen()); err != nil {
		return cfs.Attr{}, false, err
	}
	n.mu.Lock()
	a, ok = n.attr, !n.isDirtyLocked() && !n.dirty.IsEmptied() && n.queued.ops == 0
	n.mu.Unlock()
	if ok {
		f.accessed()
	}
	return a, ok, nil
}

// SetLocalCopies tells the client which files its front end reads from local copies. The client
// does not prefetch their data. has must not block.
func (c *Client) SetLocalCopies(has func(*cfs.Attr) bool) { c.frontEnd.localCopies.Store(&has) }

// hasCopy reports whether the front end has a local copy of the version in a.
func (f *frontEnd) hasCopy(a *cfs.Attr) bool {
	has := f.localCopies.Load()
	return has != nil && (*has)(a)
}
