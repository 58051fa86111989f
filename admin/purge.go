package admin

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"path"
	"slices"
	"strings"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/units"
	"github.com/claudefs/claudefs/internal/use"
	"github.com/claudefs/claudefs/wire"
	"github.com/claudefs/claudefs/wire/wirepb"
)

// maxPurgeAge keeps the limit within the range of a time.
const maxPurgeAge = 100 * 365 * 24 * time.Hour

// PurgeOptions configures [Client.Purge].
type PurgeOptions struct {
	// OlderThan is the time without use from which a file is purged. It must be positive, and with
	// Delete at least a day.
	OlderThan time.Duration
	// TreeDepth, if positive, keeps each directory that many levels below the purged one whole if
	// anything in it is in use.
	TreeDepth int
	// Delete removes the files. Otherwise they are only listed.
	Delete bool
	// Accept has the reasons of the risks that do not prevent the removal, or "all".
	Accept []string
	// Exclude, if set, reports whether to leave out a file or a tree. It gets the names below the
	// purged directory.
	Exclude func(names []string) bool
	// Verify, if set, is called before the first file is examined. An error of kind cfs.Usage or
	// cfs.Denied is recorded as a refusal.
	Verify func(context.Context) error
	// Each, if set, is called for each file that is listed or removed. An error ends the purge.
	Each func(PurgedFile) error
	// Progress, if set, is called with the number of entries that have been examined.
	Progress func(entries uint64)
}

// PurgedFile is a name that a purge lists or removes.
type PurgedFile struct {
	Path     string    `json:"path"`
	UID      uint32    `json:"uid"`
	Bytes    uint64    `json:"bytes"` // allocated
	LastUsed time.Time `json:"last_used"`
	// Risk is "downtime" for a listed file that is removed only if that reason is accepted.
	Risk string `json:"risk,omitempty"`
}

// PurgeTotal sums the purged files of a user. Bytes counts a file with several names once.
type PurgeTotal struct {
	UID   uint32 `json:"uid"`
	Files uint64 `json:"files"`
	Bytes uint64 `json:"bytes"`
}

// PurgeRisk is a reason why a file that looks unused may be in use, or may be worth keeping.
type PurgeRisk struct {
	Reason string    `json:"reason"` // for PurgeOptions.Accept
	Text   string    `json:"text"`
	Time   time.Time `json:"time"`   // when it last applied
	Client string    `json:"client"` // one that caused it, or empty
}

// PurgeResult describes a purge, as far as it has got.
type PurgeResult struct {
	Path    string    `json:"path"`
	Deleted bool      `json:"deleted"`
	Before  time.Time `json:"before"` // all times of a purged file are earlier
	// Users has the totals, the largest first.
	Users []PurgeTotal `json:"users"`
	// Kept counts the files that had been used, opened, moved or removed by the time of their removal.
	Kept    uint64      `json:"kept"`
	Volumes []string    `json:"volumes"` // that it has not entered
	Risks   []PurgeRisk `json:"risks"`
	// KeptTrees counts the trees of PurgeOptions.TreeDepth that are in use, and stay whole.
	KeptTrees uint64 `json:"kept_trees"`
	// StoppedTrees has the trees that came into use after some of their files had been removed.
	StoppedTrees []string `json:"stopped_trees"`
	// Spared counts the listed files that have a Risk. They are part of Users.
	Spared uint64 `json:"spared"`
	// Paused says why the cluster's time is in doubt, which prevents all removals, or is empty.
	Paused string `json:"paused"`
}

// Purge lists or removes the regular files below a directory whose access, modification, change and
// birth times are all older than opt.OlderThan plus a day. It follows no link, enters no other
// volume, and leaves the directories. It does not remove a file that a client has open.
// Time in which the cluster did not run counts only if the reason "downtime" is accepted.
//
// With opt.Delete, it stops with an error of kind cfs.Denied at a risk that is not accepted, and it
// records the run as events. The result is not nil once the purge has begun, also after an error.
func (c *Client) Purge(ctx context.Context, dir string, opt PurgeOptions) (*PurgeResult, error) {
	accept, err := use.ParseReasons(opt.Accept)
	if err != nil {
		return nil, err
	}
	if opt.OlderThan <= 0 || opt.OlderThan > maxPurgeAge {
		return nil, cfs.Errorf("", cfs.Usage, "invalid age %v: want a positive one of up to 100 years", units.FormatDuration(opt.OlderThan))
	}
	if opt.TreeDepth < 0 {
		return nil, cfs.Errorf("", cfs.Usage, "invalid tree depth %d: must not be negative", opt.TreeDepth)
	}
	top, err := c.liveDir(ctx, dir)
	if err != nil {
		return nil, err
	}
	p := &purger{
		c: c, opt: opt, top: top, accept: accept, users: map[uint32]*PurgeTotal{}, linked: map[cfs.Ino]int64{},
		result: PurgeResult{Path: path.Clean(dir), Deleted: opt.Delete, Users: []PurgeTotal{}, Volumes: []string{}, StoppedTrees: []string{}},
	}
	var result *PurgeResult
	if err = p.begin(ctx); err == nil {
		result, err = &p.result, p.run(ctx)
	}
	if opt.Delete {
		err = errors.Join(err, p.reportOutcome(ctx, err))
	}
	return result, err
}

// begin makes the checks that precede the first removal.
func (p *purger) begin(ctx context.Context) error {
	if p.opt.Delete && p.opt.OlderThan < use.MinAge {
		return cfs.Errorf("", cfs.Usage, "not deleting with an age of %v: access times are exact only to a day, so give at least 1d", units.FormatDuration(p.opt.OlderThan))
	}
	if p.opt.Verify != nil {
		if err := p.opt.Verify(ctx); err != nil {
			return err
		}
	}
	// The first request has the clients commit their reads, so that the listing has them.
	reply, _, err := p.request(ctx, wirepb.Use_PURGE, nil)
	if err != nil {
		return err
	}
	p.result.Before = time.Unix(0, reply.BeforeNs).UTC()
	p.spareFrom = p.result.Before
	if !p.opt.Delete {
		p.result.Before = time.Unix(0, cmp.Or(reply.CalendarBeforeNs, reply.BeforeNs)).UTC()
		return nil
	}
	return p.report(ctx, wirepb.PurgeReport_STARTED, "files unused since "+p.result.Before.Format(time.RFC3339))
}

func (p *purger) run(ctx context.Context) error {
	err := p.walk(ctx, p.top.Ino, nil)
	if err == nil {
		err = p.sendBatch(ctx)
	}
	for _, total := range slices.SortedFunc(maps.Values(p.users), compareTotals) {
		p.result.Users = append(p.result.Users, *total)
	}
	return err
}

func compareTotals(a, b *PurgeTotal) int {
	return cmp.Or(cmp.Compare(b.Bytes, a.Bytes), cmp.Compare(a.UID, b.UID))
}

// request sends a batch, which may be empty, and records the risks in the reply.
func (p *purger) request(ctx context.Context, action wirepb.Use_Action, files []*wirepb.PurgedFile) (_ *wirepb.UseReply, retried bool, err error) {
	req := &wirepb.Use{Action: action, Dir: uint64(p.top.Ino), AgeNs: int64(p.opt.OlderThan), Files: files}
	for _, reason := range p.accept {
		req.Accept = append(req.Accept, uint32(reason))
	}
	reply := &wirepb.UseReply{}
	retried, err = p.c.conn().CallLeaderWithin(ctx, p.c.conn().Config().Timeout+sessionSyncTime, wire.OpUse, req, reply)
	if err != nil {
		return nil, retried, explainOldServer(err)
	}
	var refused, texts []string
	p.result.Risks = []PurgeRisk{}
	for _, g := range reply.Gaps {
		reason := use.Reason(min(g.Reason, 0xff))
		risk := PurgeRisk{reason.String(), reason.Describe(), time.Unix(0, g.TimeNs).UTC(), string(g.Client)}
		p.result.Risks = append(p.result.Risks, risk)
		if reason != use.Downtime && !slices.Contains(p.accept, reason) {
			refused, texts = append(refused, risk.Reason), append(texts, risk.String())
		}
	}
	p.result.Paused = reply.Paused
	if p.opt.Delete && reply.Paused != "" {
		return nil, retried, cfs.Errorf("", cfs.Denied, `not deleting below %q, because %s: see "cfs admin status"`, p.result.Path, reply.Paused)
	}
	if p.opt.Delete && reply.Refused {
		return nil, retried, cfs.Errorf("", cfs.Denied, "not deleting below %q, because %s; if its files may go even so, pass --accept %s",
			p.result.Path, strings.Join(texts, ", and "), strings.Join(refused, ","))
	}
	if p.opt.Delete && len(reply.Results) != len(files) {
		return nil, retried, cfs.Errorf("purge", cfs.BadRequest, "the leader returned %d results for %d files", len(reply.Results), len(files))
	}
	return reply, retried, nil
}

// String returns the risk as a clause.
func (r PurgeRisk) String() string {
	switch {
	case r.Reason == use.NotScratch.String():
		return r.Text
	case r.Client == "":
		return fmt.Sprintf("%s (%s)", r.Text, r.Time.Format(time.RFC3339))
	}
	return fmt.Sprintf("%s (%q, %s)", r.Text, r.Client, r.Time.Format(time.RFC3339))
}
