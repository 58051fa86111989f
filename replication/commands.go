package replication

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/units"
	"github.com/claudefs/claudefs/replication/internal/link"
	"github.com/claudefs/claudefs/replication/internal/stream"
	"github.com/claudefs/claudefs/wire/wirepb"
)

const (
	defaultTokenTTL = time.Hour
	maxTokenTTL     = 30 * 24 * time.Hour
	// minBacklogBytes is the lowest limit of the journal and of its data. It catches a missing unit.
	minBacklogBytes = 4 << 10
	// maxConflictCopies is the highest limit of the conflict copies of one name.
	maxConflictCopies = 10_000
)

// command is an administrator's request in progress.
type command struct {
	*leader
	req   *wirepb.Replication
	own   *report // from before the change
	peer  *report // likewise; nil if the peer did not respond
	token string  // for the reply
}

// execute serves a request.
func (l *leader) execute(ctx context.Context, req *wirepb.Replication) (_ *wirepb.ReplicationReply, err error) {
	c := &command{leader: l, req: req}
	var unsent string
	switch req.Action {
	case wirepb.Replication_CONFLICTS:
		return l.conflicts(req.After)
	case wirepb.Replication_TRACE:
		return l.trace(ctx, req.Trace)
	case wirepb.Replication_WAIT:
		err = l.drain(ctx)
	case wirepb.Replication_RESOLVE:
		unsent, err = l.resolve(ctx, req.SetAside)
	case wirepb.Replication_STATUS:
	default:
		err = c.change(ctx)
	}
	if err != nil {
		return nil, err
	}
	l.refreshPeer(ctx)
	l.refreshPolicies(ctx)
	status, err := l.status()
	if err == nil {
		status.UnsentSnapshot = unsent
	}
	return &wirepb.ReplicationReply{Status: status, Token: c.token}, err
}

// change executes an action that changes the settings, and returns when they have taken effect.
func (c *command) change(ctx context.Context) (err error) {
	action := c.req.Action
	edit := map[wirepb.Replication_Action]func(context.Context, *settings) error{
		wirepb.Replication_PAIR: c.pair, wirepb.Replication_UNPAIR: c.unpair, wirepb.Replication_SET: c.set,
		wirepb.Replication_PAUSE: c.pause, wirepb.Replication_RESUME: c.resume,
		wirepb.Replication_PROMOTE: c.promote, wirepb.Replication_DEMOTE: c.demote,
	}[action]
	if edit == nil {
		return cfs.Errorf("", cfs.Unsupported, "the leader does not support replication action %d", action)
	}
	if c.peer = c.refreshPeer(ctx); c.peer != nil && c.req.SharePolicies != nil {
		// A site that is still in doubt would conclude that it had missed the switch. choosePolicies
		// explains why these calls can fail.
		_, _ = c.settle(ctx)
		_, _ = c.call(ctx, callSettle, nil)
	}
	if c.own, err = c.ownReport(c.stored.Load()); err != nil {
		return err
	}
	if c.own.level < cfs.LevelReplication {
		return errLevel("the cluster", c.own.level)
	}
	if err := c.update(func(next *settings) error { return edit(ctx, next) }); err != nil {
		return err
	}
	c.cfg.Logger.Info("admin command executed", "action", action.String())
	if _, err := c.activeSettings(ctx); err != nil {
		return err
	}
	if p := c.policies.Load(); p != nil && c.req.SharePolicies != nil {
		if _, err := p.Sync(ctx); err != nil { // The request makes the peer switch.
			return err
		}
	}
	if action == wirepb.Replication_PROMOTE || action == wirepb.Replication_DEMOTE {
		return c.site.SyncSessions(ctx)
	}
	return nil
}

// pair makes a pairing token, or starts to join the site that made one.
func (c *command) pair(ctx context.Context, next *settings) error {
	req := c.req
	if next.Target = cmp.Or(c.cfg.Target, req.Target, next.Target); next.Target == "" {
		return cfs.Errorf("", cfs.Invalid, "the servers have no conduit: restart them with --site-id and --replication-target")
	}
	if err := c.setConduitToken(ctx, next, cmp.Or(req.Site, next.trust.Site())); err != nil {
		return err
	}
	start := c.join
	if req.Token == "" {
		start = c.invite
	}
	if err := start(next); err != nil {
		return cfs.E("", cfs.Invalid, err) // The caller would take cfs.Denied for a wrong certificate.
	}
	if c.linkStatus().State != link.Connected {
		next.reconnects++ // This also clears the refusal of an earlier attempt.
	}
	return c.chooseIDMap(next)
}

// chooseIDMap stores the request's ID map. A paired site keeps its map, because its peer's files
// were translated with it.
func (c *command) chooseIDMap(next *settings) error {
	old := next.idHash
	if !next.trust.Paired() {
		next.clearIDMap()
	}
	if c.req.IdMap != nil {
		if err := next.setIDMap(c.req.IdMap); err != nil {
			return err
		}
	}
	if next.trust.Paired() && next.idHash != old {
		return cfs.Errorf("", cfs.Invalid, "a paired site cannot change its ID map: unpair it first, and pair it with an empty site")
	}
	return next.checkIDMapSites(next.trust.Site(), next.trust.Peer())
}

func (c *command) invite(next *settings) (err error) {
	switch {
	case c.req.ReadOnly:
		return errors.New(`--read-only is for the site that joins: make this one read-only with "cfs admin replication demote" after pairing`)
	case next.trust.Paired() && !c.req.Replace:
		return errors.New("this site is already paired with " + next.trust.Peer() + ": pass --replace to pair it with a rebuilt site")
	case next.trust.Paired() && c.lacksFiles(next) && !c.req.Force:
		return fmt.Errorf("the sync from %s has not finished, so a rebuilt site would lack files too: "+
			"if %[1]s is lost for good, pass --force", next.trust.Peer())
	case c.req.TokenTtlMs > uint64(maxTokenTTL.Milliseconds()):
		return errors.New("a pairing token can be valid for at most 30 days")
	}
	ttl := cmp.Or(time.Duration(c.req.TokenTtlMs)*time.Millisecond, defaultTokenTTL)
	next.trust, c.token, err = next.trust.Invite(time.Now().Add(ttl))
	return err
}

// lacksFiles reports whether a sync from the peer is unfinished. A site that made the pairing token
// lacks nothing before its first sync, because its peer started empty.
func (c *command) lacksFiles(s *settings) bool {
	in := &c.own.status.Inbox
	return in.Sync != nil || in.Stream == 0 && s.trust.HasJoined()
}

func (c *command) join(next *settings) error {
	trust, err := next.trust.Join(c.req.Token, time.Now())
	switch {
	case err != nil:
		return err
	case trust.Paired() && c.req.ReadOnly && !next.ReadOnly:
		return errors.New("this site is already paired with " + trust.Peer() + `, and is writable: run "cfs admin replication demote"`)
	case trust.Paired(): // The command is being repeated.
		return nil
	case !isEmpty(c.own):
		return errNotEmpty(trust.Site())
	case next.trust.Paired():
		return errors.New("this site is already paired with " + next.trust.Peer() + ": unpair it first")
	}
	next.trust, next.JoinReadOnly = trust, c.req.ReadOnly
	return nil
}

// setConduitToken stores the request's conduit token, if it has one, unless the conduit refuses it.
// A conduit that is down does not prevent that; the status reports it.
func (c *command) setConduitToken(ctx context.Context, next *settings, site string) (err error) {
	if c.req.ConduitToken == "" {
		return nil
	}
	old := next.trust
	if next.trust, err = next.trust.WithConduit(cmp.Or(site, "0"), c.req.ConduitToken); err != nil {
		return cfs.E("", cfs.Invalid, err)
	}
	if err := link.CheckConduit(ctx, link.Config{Target: next.Target, Network: c.cfg.Network}, next.trust); errors.Is(err, cfs.Denied) {
		return cfs.E("", cfs.Invalid, err)
	}
	if next.trust != old {
		next.reconnects++
	}
	return nil
}

func (c *command) unpair(_ context.Context, next *settings) error {
	if next.Pairing != 0 && !c.req.Force {
		if err := next.checkEqual(c.own, c.connectedPeer(c.linkStatus())); err != nil {
			return err
		}
	}
	next.trust, next.Pairing, next.Paused, next.JoinReadOnly = next.trust.Unpair(), 0, false, false
	next.Policies = 0
	next.clearIDMap()
	return nil
}

// checkEqual returns an error if the sites may differ. peer is nil if it is not connected.
func (s *settings) checkEqual(own, peer *report) error {
	switch {
	case peer == nil:
		return cfs.Errorf("", cfs.Busy, "%s is not connected, so the sites may differ: if it is lost or already unpaired, pass --force", s.trust.Peer())
	case !hasApplied(peer, own) || !hasApplied(own, peer):
		return cfs.Errorf("", cfs.Busy, `%s and %s may differ: run "cfs admin replication status --wait 10m" first, or pass --force`,
			s.trust.Site(), s.trust.Peer())
	}
	return nil
}

func (c *command) pause(_ context.Context, next *settings) error {
	if next.Pairing == 0 {
		return errUnpaired()
	}
	next.Paused = true
	return nil
}

func (c *command) resume(_ context.Context, next *settings) error {
	if next.Pairing == 0 {
		return errUnpaired()
	}
	if c.req.Force {
		// The hybrid clock never goes back, and a clock that is still wrong would raise the alarm again.
		now := c.cfg.Now()
		wall, refused := c.observed.peerTimes(now)
		if lead := time.Unix(0, int64(wall)).Sub(now); lead > stream.MaxClockLead {
			return cfs.Errorf("", cfs.Invalid, "the clock of %s is still %v ahead: correct the clocks first", next.trust.Peer(), units.FormatDuration(lead.Round(time.Second)))
		}
		next.Clock = refused
		if peer := c.observed.peerReport(); peer != nil { // Later changes may be further ahead.
			next.Clock = max(next.Clock, min(peer.status.Counters.Clock, math.MaxInt64))
		}
	} else if c.own.clockLead != 0 && !next.Paused {
		return cfs.Errorf("", cfs.Invalid, "%s: %s", clockAlarm(next.trust.Peer(), c.own.clockLead), fixClock(next.trust.Site()))
	}
	if held := next.heldChanges(c.peer); held != "" && !next.Paused {
		return cfs.Errorf("", cfs.Invalid, "%s: %s", held, howToResolve)
	}
	next.Paused = false
	return nil
}

func (c *command) demote(_ context.Context, next *settings) error {
	if next.Pairing == 0 {
		return errUnpaired()
	}
	next.ReadOnly, next.TookOver = true, false
	return nil
}

func (c *command) set(ctx context.Context, next *settings) error {
	req := c.req
	if next.trust.Site() == "" {
		return errUnpaired()
	}
	if err := checkLimits(req); err != nil {
		return err
	}
	if req.SharePolicies != nil {
		if err := c.choosePolicies(next, *req.SharePolicies); err != nil {
			return err
		}
	}
	setIfGiven(&next.BytesPerSecond, req.BytesPerSecond)
	setIfGiven(&next.JournalBytes, req.JournalBytes)
	setIfGiven(&next.RetainedBytes, req.RetainedBytes)
	setIfGiven(&next.ConflictCopies, req.ConflictCopies)
	return c.setConduitToken(ctx, next, next.trust.Site())
}

// checkLimits validates the limits in a request. Zero selects a default.
func checkLimits(req *wirepb.Replication) error {
	for _, limit := range []struct {
		flag         string
		value, least uint64
	}{
		{"--bandwidth", req.GetBytesPerSecond(), minBytesPerSecond},
		{"--journal-size", req.GetJournalBytes(), minBacklogBytes},
		{"--retained-data", req.GetRetainedBytes(), minBacklogBytes},
	} {
		if limit.value != 0 && limit.value < limit.least {
			return cfs.Errorf(limit.flag, cfs.Invalid, "%s is too low, want at least %s", units.Format(limit.value), units.Format(limit.least))
		}
	}
	if n := req.GetConflictCopies(); n > maxConflictCopies {
		return cfs.Errorf("--conflict-copies", cfs.Invalid, "%d is too high, want at most %d", n, maxConflictCopies)
	}
	return nil
}

func setIfGiven[T any](setting, given *T) {
	if given != nil {
		*setting = *given
	}
}
