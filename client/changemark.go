package client

import "github.com/claudefs/claudefs/cfs"

// ChangeMark is a point in the history of an inode. The zero value is an unknown point.
type ChangeMark struct{ lease, commands uint64 }

// MarkChanges returns the point at which an inode has the attributes a. It returns the zero value
// unless a lease proves that they are current.
func (c *Client) MarkChanges(a *cfs.Attr) ChangeMark {
	commands, busy := c.cache.Commands(a.Ino)
	now, lease := c.LeasedAttr(a.Ino)
	if busy || now.Gen != a.Gen || now.CtimeNS != a.CtimeNS {
		return ChangeMark{}
	}
	return ChangeMark{lease.Mark, commands}
}

// ChangedOnce reports whether it is certain that exactly one command has changed an inode since m,
// and that this client sent it. Buffered writes do not count.
func (c *Client) ChangedOnce(ino cfs.Ino, m ChangeMark) bool {
	_, lease := c.LeasedAttr(ino)
	commands, _ := c.cache.Commands(ino)
	return m.lease != 0 && lease.Mark == m.lease && commands == m.commands+1
}
