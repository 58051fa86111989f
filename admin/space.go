package admin

import (
	"context"
	"errors"
	"time"

	"github.com/claudefs/claudefs/admin/internal/conn"
	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/wire"
	"github.com/claudefs/claudefs/wire/wirepb"
)

// SpaceAccount says what holds the space that the devices use, and what would free it.
type SpaceAccount struct {
	// TotalBytes and FreeBytes are the figures of statfs(2), which exclude parity.
	TotalBytes uint64 `json:"total_bytes"`
	FreeBytes  uint64 `json:"free_bytes"`
	// Parts add up to DeviceBytes if all are known.
	Parts []SpacePart `json:"parts"`
	// DeviceBytes is what the devices use, except those that are out. It is nil if one of them has
	// not reported.
	DeviceBytes *uint64 `json:"device_bytes"`
	// Actions are ordered by what they give up, least first.
	Actions []SpaceAction `json:"actions"`

	// CountedNS is when the leader began the count behind Parts, or 0 if it has not finished one.
	CountedNS int64 `json:"counted_ns"`
	// CountingPercent is the progress of a newer count, or nil if none is running.
	CountingPercent *float64 `json:"counting_percent"`
	// Estimated is set if a sample of the stripes divided their data between files, snapshots,
	// replication, open files and pending deletes.
	Estimated bool `json:"estimated"`
	// Deleting is set while deleted files, snapshots or backups are still being released. The count
	// may be older than their deletion.
	Deleting bool `json:"deleting"`

	// ScheduledBackupBytes is what replacing all scheduled metadata backups with a new one would
	// free. It is 0 while reclaim is held or data is lost or unreadable, because they must stay then.
	ScheduledBackupBytes uint64 `json:"scheduled_backup_bytes"`
}

// SpacePart is one use of the devices' space. A byte with several uses counts for the first.
type SpacePart struct {
	Kind  string `json:"kind" enum:"files,open,snapshots,replication,pending,backups,dead,parity,headers,remainder"`
	Title string `json:"title"` // for people
	// Bytes is nil if it is unknown. Only the remainder can be negative: it is the shards that no
	// stripe accounts for, less the missing ones, plus the changes since the count.
	Bytes *int64 `json:"bytes"`
}

// The kinds of parts and actions.
const (
	spaceFiles       = "files"
	spaceOpen        = "open"
	spaceSnapshots   = "snapshots"
	spaceReplication = "replication"
	spacePending     = "pending"
	spaceBackups     = "backups"
	spaceDead        = "dead"
	spaceRemainder   = "remainder"
)

// SpaceOptions modify [Client.SpaceAccount].
type SpaceOptions struct {
	// Wait is how long to wait for a count that includes all earlier changes. After that, or if Wait
	// is 0, the account uses the leader's last count. Callers that poll should pass 0: the leader
	// then counts for at most a tenth of the time.
	Wait time.Duration
	// Progress, if set, is called during the wait, on the caller's goroutine.
	Progress func(Progress)
}

// SpaceAccount returns the account of the cluster's space. It changes nothing, so it also works on
// a full cluster and at a read-only site. It needs a leader.
func (c *Client) SpaceAccount(ctx context.Context, opt SpaceOptions) (*SpaceAccount, error) {
	req := &wirepb.Space{}
	if opt.Wait > 0 {
		if _, err := c.conn().BriefMap(ctx); err != nil { // It outlasts an election.
			return nil, err
		}
		s, err := c.conn().BriefState(ctx)
		if err != nil {
			return nil, err
		}
		req.MinIndex = s.Reply.AppliedIndex
	}
	deadline := time.Now().Add(opt.Wait)
	reply, err := c.census(ctx, req)
	for err == nil && reply.Census.GetIndex() < req.MinIndex && time.Now().Before(deadline) {
		if opt.Progress != nil {
			opt.Progress(Progress{Text: "counting the stripes", Done: reply.Done, Total: reply.Total})
		}
		if err = conn.Sleep(ctx, min(censusPoll, time.Until(deadline))); err == nil {
			reply, err = c.census(ctx, req)
		}
	}
	if err != nil {
		return nil, err
	}
	v, err := c.survey(ctx)
	if err != nil {
		return nil, err
	}
	if v.Reply.Statfs == nil {
		return nil, cfs.Errorf("", cfs.Unavailable, `no server can read the metadata: see "cfs admin status"`)
	}
	h := v.health()
	return c.account(ctx, v, &h, reply)
}

// censusPoll is the pause between the requests of a caller that waits for a count.
const censusPoll = 250 * time.Millisecond

func (c *Client) census(ctx context.Context, req *wirepb.Space) (*wirepb.SpaceReply, error) {
	reply := &wirepb.SpaceReply{}
	err := c.conn().CallLeader(ctx, wire.OpSpace, req, reply)
	if errors.Is(err, cfs.Unsupported) {
		err = cfs.Errorf("", cfs.Unsupported, "the server cannot account for its space: upgrade the servers (%v)", err)
	}
	return reply, err
}

// account combines the leader's census with the servers' reports and the current snapshots and
// backups.
func (c *Client) account(ctx context.Context, v *survey, h *Health, reply *wirepb.SpaceReply) (*SpaceAccount, error) {
	a := &SpaceAccount{
		TotalBytes: v.Reply.Statfs.GetTotalBytes(), FreeBytes: v.Reply.Statfs.GetFreeBytes(),
		CountedNS: reply.Census.GetBeganNs(), Estimated: reply.Census.GetEstimated(), Deleting: reply.Deleting,
		Actions: []SpaceAction{},
	}
	if reply.Total > 0 {
		percent := 100 * float64(reply.Done) / float64(reply.Total)
		a.CountingPercent = &percent
	}
	devices := sumDevices(v)
	a.addParts(reply.Census, devices)
	holders, err := c.spaceHolders(ctx, reply.Census)
	if err != nil {
		return nil, err
	}
	holders.keepBackups = keepBackupsBecause(v, h)
	a.addActions(v, holders, devices)
	return a, nil
}

// deviceSums is the space of the devices that are not out, as far as they have reported.
type deviceSums struct {
	known                  bool // all of them have reported
	capacity, used, shards uint64
}

func sumDevices(v *survey) deviceSums {
	sums, reports := deviceSums{known: true}, deviceReports(v.servers)
	for _, d := range v.Map.Devices {
		switch r := reports[d.ID]; {
		case d.State == cfs.StateOut:
		case r == nil:
			sums.known = false
		default:
			sums.known = sums.known && !r.Unopened
			sums.capacity += d.Capacity
			sums.used, sums.shards = sums.used+r.Used, sums.shards+min(r.Live, r.Used)
		}
	}
	return sums
}

// headers returns the bytes of record headers.
func (s deviceSums) headers() uint64 { return s.used - s.shards }

// addParts sets Parts and DeviceBytes. c is nil if there is no census yet.
func (a *SpaceAccount) addParts(c *wirepb.Census, devices deviceSums) {
	var sum int64
	add := func(kind, title string, known bool, bytes int64) {
		part := SpacePart{Kind: kind, Title: title}
		if sum += bytes; known {
			part.Bytes = &bytes
		}
		a.Parts = append(a.Parts, part)
	}
	counted := func(kind, title string, bytes uint64) { add(kind, title, c != nil, int64(bytes)) }
	counted(spaceFiles, "live files", c.GetFiles())
	counted(spaceOpen, "deleted files that are open", c.GetOpen().GetBytes())
	counted(spaceSnapshots, "snapshots", c.GetSnapshots().GetBytes())
	counted(spaceReplication, "replication backlog", c.GetOutbox().GetBytes())
	counted(spacePending, "pending deletes", c.GetPending().GetBytes())
	counted(spaceBackups, "metadata backups", c.GetBackups().GetBytes())
	counted(spaceDead, "dead parts of packs", c.GetDead().GetBytes())
	counted("parity", "parity and padding", c.GetParity())
	add("headers", "record headers", devices.known, int64(devices.headers()))
	add(spaceRemainder, "remainder", devices.known && c != nil, int64(devices.used)-sum)
	if devices.known {
		a.DeviceBytes = &devices.used
	}
}
