package admin

import (
	"context"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/wire"
	"github.com/claudefs/claudefs/wire/wirepb"
)

// Session describes a client's session.
type Session struct {
	ID       cfs.SessionID `json:"id"`
	Name     string        `json:"name"` // chosen by the client
	OpenedNS int64         `json:"opened_ns"`
	SilentMS uint64        `json:"silent_ms"` // time since the last heartbeat
	Replies  uint64        `json:"replies"`   // replies retained for retried commands
	LowWater uint64        `json:"low_water"` // lowest command sequence that may be retried
	Floor    uint64        `json:"floor"`     // lowest stripe counter that may be committed
	Holds    uint64        `json:"holds"`     // unlinked inodes that it keeps open
	Locks    uint64        `json:"locks"`
	Leases   uint64        `json:"leases"`
	Opens    uint64        `json:"opens"`
	Key      string        `json:"key,omitempty"` // empty if the session is not bound to a key
}

// Sessions returns all sessions, ordered by ID.
func (c *Client) Sessions(ctx context.Context) ([]Session, error) {
	sessions := []Session{}
	for q := (&cfs.Query{Kind: cfs.QuerySessions}); ; {
		a, err := c.conn().Query(ctx, q)
		if err != nil {
			return nil, err
		}
		for _, s := range a.Sessions {
			sessions = append(sessions, Session{
				ID: s.ID, Name: s.Name, OpenedNS: s.OpenedNS, SilentMS: s.SilentMS, Replies: s.Replies, LowWater: s.LowWater,
				Floor: s.Floor, Holds: s.Holds, Locks: s.Locks, Leases: s.Leases, Opens: s.Opens, Key: s.Key,
			})
			q.Session = s.ID
		}
		if !a.More || len(a.Sessions) == 0 {
			return sessions, nil
		}
	}
}

// ExpireSession ends a session and releases its locks. It first waits for the client's leases to
// expire, which takes up to 8 s.
func (c *Client) ExpireSession(ctx context.Context, id cfs.SessionID) (string, error) {
	return c.execute(ctx, wire.VerbSessionExpire, &wirepb.Admin{Session: uint64(id)})
}
