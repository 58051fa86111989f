package client

import (
	"context"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client/internal/metacache"
	"github.com/claudefs/claudefs/client/internal/prefetch"
)

// acquireDirs requests the exclusive leases of directories that a program is about to empty, and
// returns those that it has got. It leaves out any that another client seems to be using.
func (c *Client) acquireDirs(ctx context.Context, dirs []prefetch.Candidate) (acquired []cfs.Ino, _ error) {
	s := c.sessions.Current()
	g := c.local.grant(s) // before the checks, so that a recall after them voids the lease
	var ops []cfs.Op
	for _, d := range dirs {
		if c.writeBehind.mayRequest(d.Ino) && !c.readOnly() && c.isIdleDir(d) {
			ops = append(ops, cfs.Op{Kind: cfs.OpAcquire, Ino: d.Ino})
		}
	}
	if len(ops) == 0 {
		return nil, nil
	}
	res, err := c.do(ctx, cfs.Cred{}, ops...)
	if err != nil {
		return nil, err
	}
	for i := range res {
		c.exclusive.adopt(s, &res[i], 0, g, false)
		if n := c.inodes.find(ops[i].Ino); n != nil && n.holdsLease() {
			n.speculative.Store(true)
			acquired = append(acquired, n.ino)
		}
	}
	return acquired, nil
}

// isIdleDir reports whether no other client seems to work in a directory: this client has its
// listing, none of its files is leased, and nothing in it has changed for contestedFor. The leader
// also refuses a directory that another client reads, or while its change of it is in flight.
func (c *Client) isIdleDir(d prefetch.Candidate) bool {
	p, listed := c.local.page(d.Ino, metacache.ByCookie, dirPage)
	if !listed || d.Ino.IsSnapshot() || c.writeBehind.policy.isContested(d.Ino, c.leases.Now()) {
		return false
	}
	// Times come from other machines' clocks. One that is ahead only costs the optimization.
	idleSince := time.Now().Add(-contestedFor).UnixNano()
	if a, known := c.local.attr(d.Ino); d.CtimeNS > idleSince || known && a.CtimeNS > idleSince {
		return false
	}
	for i := range p.Entries {
		if e := &p.Entries[i]; e.Mode&cfs.ModeType == cfs.ModeRegular {
			// A listing lacks the attributes of the files that another client has leased.
			if a, known := c.local.attr(e.Ino); !known || a.CtimeNS > idleSince {
				return false
			}
		}
	}
	return true
}
