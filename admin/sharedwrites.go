package admin

import (
	"context"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/wire"
	"github.com/claudefs/claudefs/wire/wirepb"
)

// SharedWrites describes when clients commit writes to a file that another client has open.
type SharedWrites struct {
	Mode      string `json:"mode"`       // "buffered" or "immediate"
	CanBuffer bool   `json:"can_buffer"` // the feature level allows "buffered"
}

// SharedWrites returns the cluster's setting for writes to shared files.
func (c *Client) SharedWrites(ctx context.Context) (*SharedWrites, error) {
	m, err := c.conn().BriefMap(ctx)
	if err != nil {
		return nil, err
	}
	s := &SharedWrites{Mode: wire.SharedWritesImmediate, CanBuffer: m.Level >= cfs.LevelRanges}
	if m.Settings.BufferSharedWrites {
		s.Mode = wire.SharedWritesBuffered
	}
	return s, nil
}

// SetSharedWrites sets the mode to "buffered" or "immediate". It returns when every connected
// client follows the mode and has committed its earlier writes. After a timeout the mode may be set
// already; another call waits again.
func (c *Client) SetSharedWrites(ctx context.Context, mode string) error {
	if mode != wire.SharedWritesBuffered && mode != wire.SharedWritesImmediate {
		return cfs.Errorf("", cfs.Usage, "invalid mode %q: want buffered or immediate", mode)
	}
	m, err := c.conn().BriefMap(ctx)
	switch {
	case err != nil:
	case m.Level >= cfs.LevelRanges:
		req := &wirepb.Admin{Verb: uint32(wire.VerbSharedWritesSet), Text: mode}
		_, err = c.conn().CallLeaderWithin(ctx, c.conn().Config().Timeout+sessionSyncTime, wire.OpAdmin, req, &wirepb.AdminReply{})
	case mode == wire.SharedWritesBuffered: // An older leader could not explain this.
		err = cfs.Errorf("", cfs.Unsupported, `buffered shared writes need feature level %d, but the cluster is at level %d: `+
			`upgrade every server, then run "cfs admin upgrade finish"`, cfs.LevelRanges, m.Level)
	}
	return err
}
