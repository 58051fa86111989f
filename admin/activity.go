package admin

import (
	"context"
	"maps"
	"slices"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/top"
	"github.com/claudefs/claudefs/wire"
	"github.com/claudefs/claudefs/wire/wirepb"
)

// OtherUsers is the UID under which a client reports the users that it does not count separately.
const OtherUsers = top.OtherUsers

// Activity lists the connected clients, and the active users and jobs. It omits the servers' own
// sessions.
type Activity struct {
	Seconds float64      `json:"seconds"` // over which the rates are averaged
	Clients []ClientLoad `json:"clients"` // by session
	Users   []UserLoad   `json:"users"`   // by UID, summed over the clients whose rates are known
	Jobs    []JobLoad    `json:"jobs"`    // by name, likewise
}

// Rates measures the requests of applications to a mount or gateway, as that client reports them.
type Rates struct {
	OpsPerSecond        float64 `json:"ops_per_second"`
	ReadBytesPerSecond  float64 `json:"read_bytes_per_second"`
	WriteBytesPerSecond float64 `json:"write_bytes_per_second"`
}

func (r *Rates) add(u *wirepb.UserActivity, spanMS uint64) {
	seconds := float64(spanMS) / 1000
	r.OpsPerSecond += float64(u.Ops) / seconds
	r.ReadBytesPerSecond += float64(u.ReadBytes) / seconds
	r.WriteBytesPerSecond += float64(u.WrittenBytes) / seconds
}

// ClientLoad describes a connected client.
type ClientLoad struct {
	Session  cfs.SessionID `json:"session"`
	Name     string        `json:"name"`
	Kind     string        `json:"kind"` // "client" or "PROTOCOL gateway"
	Addr     string        `json:"addr"` // as the leader sees it
	Version  string        `json:"version"`
	SilentMS uint64        `json:"silent_ms"`
	Rates    *Rates        `json:"rates"` // nil if the client is silent, or too old to report them
}

// UserLoad describes an active user.
type UserLoad struct {
	UID     uint32   `json:"uid"`
	Clients []string `json:"clients"` // by name
	Rates   Rates    `json:"rates"`
}

// MeasureActivity returns the activity in the window that ends now. It adjusts the window to
// between one second and wire.MaxActivityWindow.
func (c *Client) MeasureActivity(ctx context.Context, window time.Duration) (*Activity, error) {
	window = min(max(window, time.Second), wire.MaxActivityWindow)
	a, users := &Activity{Seconds: window.Seconds(), Clients: []ClientLoad{}, Users: []UserLoad{}}, map[uint32]UserLoad{}
	jobs := jobLoads{}
	req := &wirepb.Monitor{Action: wirepb.Monitor_CLIENTS, WindowMs: uint64(window.Milliseconds())}
	for more := true; more; {
		var reply wirepb.MonitorReply
		if err := c.conn().CallLeader(ctx, wire.OpMonitor, req, &reply); err != nil {
			return nil, explainOldServer(err)
		}
		for _, m := range reply.Clients {
			client := ClientLoad{Session: cfs.SessionID(m.Session), Name: m.Name, Kind: m.Kind, Addr: m.Addr, Version: m.Version, SilentMS: m.SilentMs}
			if span := m.Activity.GetSpanMs(); span > 0 {
				client.Rates = &Rates{}
				jobs.add(m)
				for _, u := range m.Activity.Users {
					user := users[u.Uid]
					user.Rates.add(u, span)
					client.Rates.add(u, span)
					users[u.Uid] = UserLoad{u.Uid, append(user.Clients, m.Name), user.Rates}
				}
			}
			a.Clients = append(a.Clients, client)
		}
		more, req.After = reply.Next > req.After, reply.Next
	}
	for _, uid := range slices.Sorted(maps.Keys(users)) {
		a.Users = append(a.Users, users[uid])
	}
	a.Jobs = jobs.sorted()
	return a, nil
}
