package admin

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"
	"unicode/utf8"

	"github.com/claudefs/claudefs/admin/internal/conn"
	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/printable"
	"github.com/claudefs/claudefs/internal/units"
	"github.com/claudefs/claudefs/wire"
	"github.com/claudefs/claudefs/wire/wirepb"
)

// MaxIDMapBytes bounds the size of an ID map file.
const MaxIDMapBytes = 1 << 20

// replicate sends a request to the leader's replication service.
func (c *Client) replicate(ctx context.Context, timeout time.Duration, req *wirepb.Replication) (*wirepb.ReplicationReply, error) {
	switch {
	case len(req.IdMap) > MaxIDMapBytes:
		return nil, cfs.Errorf("ID map", cfs.Usage, "the file exceeds the limit of %d bytes", MaxIDMapBytes)
	case !utf8.ValidString(req.Token) || !utf8.ValidString(req.ConduitToken):
		return nil, cfs.Errorf("", cfs.Usage, "invalid token: want text")
	}
	reply := &wirepb.ReplicationReply{}
	_, err := c.conn().CallLeaderWithin(ctx, timeout, wire.OpReplication, req, reply)
	if errors.Is(err, cfs.Unsupported) {
		if m, mapErr := c.conn().BriefMap(ctx); mapErr == nil && m.Level < cfs.LevelReplication {
			err = errReplicationLevel(m.Level)
		}
	}
	return reply, err
}

func errReplicationLevel(level cfs.Level) error {
	return cfs.Errorf("", cfs.Unsupported, "replication needs feature level %d, but the cluster is at level %d: "+
		`upgrade every server, then run "cfs admin upgrade finish"`, cfs.LevelReplication, level)
}

// changeReplication executes an action, and returns the resulting status.
func (c *Client) changeReplication(ctx context.Context, req *wirepb.Replication) (*ReplicationStatus, error) {
	timeout := c.conn().Config().Timeout
	if req.Action == wirepb.Replication_PROMOTE || req.Action == wirepb.Replication_DEMOTE || req.Action == wirepb.Replication_RESOLVE {
		timeout += sessionSyncTime
	}
	reply, err := c.replicate(ctx, timeout, req)
	if err != nil {
		return nil, err
	}
	return newReplicationStatus(reply.Status), nil
}

// ReplicationStatus returns the state of replication between this site and the other.
func (c *Client) ReplicationStatus(ctx context.Context) (*ReplicationStatus, error) {
	return c.changeReplication(ctx, &wirepb.Replication{Action: wirepb.Replication_STATUS})
}

// WaitForReplication returns when each site has applied everything that the other's clients had
// written before the call, and the resolution of any conflicts that this caused. It outlasts
// outages, pauses and changes of leader. After timeout, it returns an error of kind cfs.Timeout
// that gives the reason. If changes are held, it returns cfs.Conflict at once. progress may be nil.
func (c *Client) WaitForReplication(ctx context.Context, timeout time.Duration, progress func(Progress)) (*ReplicationStatus, error) {
	var reply *wirepb.ReplicationReply
	done, deadline := make(chan error, 1), time.Now().Add(timeout)
	go func() {
		var err error
		reply, err = c.replicate(ctx, timeout, &wirepb.Replication{Action: wirepb.Replication_WAIT})
		done <- err
	}()
	for {
		select {
		case err := <-done:
			if err == nil {
				return newReplicationStatus(reply.Status), nil
			}
			if errors.Is(err, cfs.Timeout) || !time.Now().Before(deadline) {
				if s, statusErr := c.ReplicationStatus(ctx); statusErr == nil {
					err = cfs.Errorf("", cfs.Timeout, "the sites have not converged within %v: %s", units.FormatDuration(timeout), s.explain())
				}
			}
			return nil, err
		case <-time.After(c.conn().Config().PollInterval):
		}
		if progress == nil {
			continue
		}
		poll, cancel := context.WithDeadline(ctx, deadline)
		if s, err := c.ReplicationStatus(poll); err == nil {
			progress(s.progress())
		}
		cancel()
	}
}

// PauseReplication stops both directions until ResumeReplication is called at the same site.
func (c *Client) PauseReplication(ctx context.Context) (*ReplicationStatus, error) {
	return c.changeReplication(ctx, &wirepb.Replication{Action: wirepb.Replication_PAUSE})
}

// ResumeReplication ends a pause. With acceptClock, it also ends a clock alarm, by accepting the
// other site's changes although their times are in the future. The clocks must be correct by then.
func (c *Client) ResumeReplication(ctx context.Context, acceptClock bool) (*ReplicationStatus, error) {
	return c.changeReplication(ctx, &wirepb.Replication{Action: wirepb.Replication_RESUME, Force: acceptClock})
}

// Promote makes a read-only site writable. It needs force while a sync from the other site is
// unfinished. It does not need the other site.
func (c *Client) Promote(ctx context.Context, force bool) (*ReplicationStatus, error) {
	return c.PromoteWith(ctx, PromoteOptions{Force: force})
}

// PromoteOptions is the argument of [Client.PromoteWith].
type PromoteOptions struct {
	// Force permits the promotion during a sync, also of a site that was restored.
	Force bool
	// AutoMerge applies the other site's unsent changes when it returns. By default, a promotion
	// without contact holds them for [Client.ResolveHeld].
	AutoMerge bool
}

// PromoteWith is Promote with more options.
func (c *Client) PromoteWith(ctx context.Context, opt PromoteOptions) (*ReplicationStatus, error) {
	return c.changeReplication(ctx, &wirepb.Replication{Action: wirepb.Replication_PROMOTE, Force: opt.Force, AutoMerge: opt.AutoMerge})
}

// ResolveHeld ends a hold, at either site. It merges the held changes unless setAside is set. Then
// their site keeps them in a snapshot, and becomes a read-only copy of the promoted one.
func (c *Client) ResolveHeld(ctx context.Context, setAside bool) (*ReplicationStatus, error) {
	return c.changeReplication(ctx, &wirepb.Replication{Action: wirepb.Replication_RESOLVE, SetAside: setAside})
}

// Demote makes a site read-only for its clients, and returns when they have committed their writes.
func (c *Client) Demote(ctx context.Context) (*ReplicationStatus, error) {
	return c.changeReplication(ctx, &wirepb.Replication{Action: wirepb.Replication_DEMOTE})
}

// Unpair ends replication, or cancels an unfinished pairing. The site keeps its files. It needs
// force unless both directions are current.
func (c *Client) Unpair(ctx context.Context, force bool) (*ReplicationStatus, error) {
	return c.changeReplication(ctx, &wirepb.Replication{Action: wirepb.Replication_UNPAIR, Force: force})
}

// ReplicationSettings is the argument of [Client.SetReplication]. Nil and empty fields stay as they
// are. For a limit, zero selects the default; see [ReplicationLimits].
type ReplicationSettings struct {
	Bandwidth, JournalSize, RetainedData *uint64
	ConflictCopies                       *uint32
	ConduitToken                         string
	// SharePolicies selects the [PolicyMode] of both sites, which must be connected.
	SharePolicies *bool
}

// SetReplication changes settings of this site.
func (c *Client) SetReplication(ctx context.Context, s ReplicationSettings) (*ReplicationStatus, error) {
	status, err := c.changeReplication(ctx, &wirepb.Replication{
		Action: wirepb.Replication_SET, BytesPerSecond: s.Bandwidth, JournalBytes: s.JournalSize, RetainedBytes: s.RetainedData,
		ConflictCopies: s.ConflictCopies, ConduitToken: s.ConduitToken, SharePolicies: s.SharePolicies,
	})
	if err == nil && s.SharePolicies != nil {
		err = status.checkPolicyMode(*s.SharePolicies)
	}
	if err != nil {
		return nil, err
	}
	return status, nil
}

// PairOptions is the argument of [Client.Pair].
type PairOptions struct {
	// ConduitToken admits this site to the conduit. It is needed only the first time.
	ConduitToken string
	// IDMap is the content of an ID map file, or nil. Both sites need the same one, and
	// it cannot be changed while they are paired.
	IDMap []byte

	// Token is empty on the site that has the data, and that site's Pairing.Token on the empty one.
	Token string
	// ReadOnly makes the joining site read-only.
	ReadOnly bool

	// Replace makes a token although the site is paired. The old peer works until it is used.
	Replace bool
	// Force permits Replace although a sync from the old peer is unfinished.
	Force bool
	// TTL is how long the token is valid. The default is one hour.
	TTL time.Duration
}

// Pairing is the result of [Client.Pair].
type Pairing struct {
	Token   string    `json:"token,omitempty"` // for the other site; empty after a join
	Expires time.Time `json:"expires,omitzero"`
	Site    string    `json:"site"`
	Peer    string    `json:"peer,omitempty"`
	// Warning is a line for people if the token would replace a peer that is connected.
	Warning string `json:"warning,omitempty"`
}

// Pair returns a token with which an empty site can join this one. If opt has such a token, Pair
// joins its site and returns when the two are connected; the initial sync continues in the
// background. It is safe to repeat.
func (c *Client) Pair(ctx context.Context, opt PairOptions) (*Pairing, error) {
	switch {
	case opt.TTL < 0:
		return nil, cfs.Errorf("--ttl", cfs.Usage, "want a positive duration")
	case opt.Token != "" && (opt.Replace || opt.TTL != 0):
		return nil, cfs.Errorf("", cfs.Usage, "--replace and --ttl are for the site that makes the token, and cannot be used with --token")
	case opt.Force && !opt.Replace:
		return nil, cfs.Errorf("", cfs.Usage, "--force needs --replace")
	}
	req := &wirepb.Replication{
		Action: wirepb.Replication_PAIR, ConduitToken: opt.ConduitToken, IdMap: opt.IDMap, Token: opt.Token, ReadOnly: opt.ReadOnly,
		Replace: opt.Replace, Force: opt.Force, TokenTtlMs: uint64((opt.TTL + time.Millisecond - 1).Milliseconds()),
	}
	var err error
	if req.Site, req.Target, err = c.agreedSite(ctx); err != nil {
		return nil, err
	}
	reply, err := c.replicate(ctx, c.conn().Config().Timeout, req)
	if err != nil {
		return nil, err
	}
	s := newReplicationStatus(reply.Status)
	if opt.Token == "" {
		return &Pairing{Token: reply.Token, Expires: s.TokenExpires, Site: s.Site, Warning: s.replacementWarning()}, nil
	}
	for start := time.Now(); ; {
		switch {
		case s.State == ReplicationRefused || s.State == ReplicationUnpaired:
			return nil, cfs.Errorf("", cfs.Invalid, "%s", cmp.Or(s.LastError, "the pairing was cancelled"))
		case s.State != ReplicationPairing && s.State != ReplicationDisconnected:
			return &Pairing{Site: s.Site, Peer: s.Peer}, nil
		case time.Since(start) > c.conn().Config().OutageTimeout:
			return nil, cfs.Errorf("", cfs.Timeout, "not connected to %s yet, but still trying: %s", s.Peer, s.explain())
		}
		if err := conn.Sleep(ctx, min(c.conn().Config().PollInterval, conn.RetryPause/4)); err != nil {
			return nil, err
		}
		if s, err = c.ReplicationStatus(ctx); err != nil {
			return nil, err
		}
	}
}

// replacementWarning says what a pairing token would do to a peer that is connected.
func (s *ReplicationStatus) replacementWarning() string {
	// A pause or a hold hides the connection in the site's state. The incoming direction then shows
	// it, because only the peer's report can tell the lag.
	flowing := s.State == ReplicationStreaming || s.State == ReplicationSyncing
	reported := s.PeerPaused || s.PeerReadOnly || slices.Contains([]string{"current", "behind", "sync-pending"}, s.Incoming.State)
	if !flowing && !reported {
		return ""
	}
	return printable.Quote(s.Peer) + " is connected, so it is not lost. A site that uses this token takes its place: " +
		"replication with the present one then ends, and its unsent changes never arrive. If that is not intended, let the token expire."
}

// agreedSite returns the site ID and the conduit's address that the servers were started with, once
// the cluster is ready to be paired.
func (c *Client) agreedSite(ctx context.Context) (site, target string, err error) {
	err = c.awaitVolumes(ctx)
	if err != nil && !errors.Is(err, cfs.Unsupported) {
		return "", "", err
	}
	s, servers, err := c.inspectAll(ctx)
	if err != nil {
		return "", "", err
	}
	if s.Map.Level < cfs.LevelReplication {
		return "", "", errReplicationLevel(s.Map.Level)
	}
	site, siteErr := agreedFlag(servers, "--site-id", (*wirepb.InspectReply).GetSite)
	target, targetErr := agreedFlag(servers, "--replication-target", (*wirepb.InspectReply).GetReplicationTarget)
	return site, target, cmp.Or(siteErr, targetErr)
}

// agreedFlag returns the value of a server flag, and an error if two servers have different ones.
// A server that was started without the flag agrees with any value.
func agreedFlag(servers []conn.Inspection, flag string, get func(*wirepb.InspectReply) string) (value string, err error) {
	var first cfs.NodeID
	for _, s := range sortedBy(servers, func(s conn.Inspection) cfs.NodeID { return s.Node.ID }) {
		switch own := get(s.Reply); {
		case value == "":
			first, value = s.Node.ID, own
		case own != "" && own != value:
			return "", cfs.E("", cfs.Invalid, fmt.Errorf("the servers disagree on %s: node %d has %q, and node %d has %q", flag, first, value, s.Node.ID, own))
		}
	}
	return value, nil
}

// ReplicationConflict describes concurrent changes at the two sites, and how they were resolved.
type ReplicationConflict struct {
	// Kind is one of those in docs/operate/replication.md, such as "content", "name" or "dropped".
	Kind string `json:"kind"`
	// Path is where the conflict was. It starts with "..." if its directory is gone.
	Path string `json:"path"`
	// Kept is the path that the losing version got, if it has another.
	Kept  string  `json:"kept,omitempty"`
	Inode cfs.Ino `json:"inode,string"` // that was kept, moved, merged or dropped
	// Site and Time are those of the change that lost.
	Site   string    `json:"site"`
	Time   time.Time `json:"time"`
	Detail string    `json:"detail,omitempty"` // why an inode was set aside
}

// ReplicationConflicts returns the last 10,000 conflicts of both sites, oldest first.
func (c *Client) ReplicationConflicts(ctx context.Context) ([]ReplicationConflict, error) {
	all := []ReplicationConflict{}
	for req := (&wirepb.Replication{Action: wirepb.Replication_CONFLICTS}); ; {
		reply, err := c.replicate(ctx, c.conn().Config().Timeout, req)
		if err != nil {
			return nil, err
		}
		for _, m := range reply.Conflicts {
			all = append(all, ReplicationConflict{
				Kind: m.Kind, Path: string(m.Path), Kept: string(m.Kept), Inode: cfs.Ino(m.Ino), Site: m.Site,
				Time: time.Unix(0, m.TimeNs).UTC(), Detail: string(m.Detail),
			})
		}
		if req.After = reply.Next; len(reply.Next) == 0 {
			return all, nil
		}
	}
}
