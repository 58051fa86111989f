package client

import "github.com/claudefs/claudefs/internal/optrace"

// Traces is Config's.
func (c *Client) Traces() *optrace.Recorder { return c.cfg.Traces }
