package client

import (
	"context"

	"github.com/claudefs/claudefs/internal/optrace"
)

// Traces is Config's.
func (c *Client) Traces() *optrace.Recorder { return c.cfg.Traces }

// beganCommit begins what a commit waits for. One that goes with others' is theirs: it is recorded once, in commitGroup.
func (c *Client) beganCommit(n *inode, w *work) (ctx context.Context, end func(error)) {
	if w.lazy {
		return c.ctx, func(error) {}
	}
	return c.conn.BeginTrace(optrace.Commit, n.ino)
}
