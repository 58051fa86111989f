package fsck

import (
	"cmp"
	"context"
	"slices"
	"sync"
	"time"

	"github.com/claudefs/claudefs/admin/internal/conn"
	"github.com/claudefs/claudefs/cfs"
)

const (
	// maxSuspects limits the stripes that wait for a recheck.
	maxSuspects = 1024
	// rechecks is how often a suspect must look inconsistent again before it is a fault.
	rechecks = 4
)

// source reads the current state of the cluster for a recheck. It is safe for concurrent use.
type source interface {
	// layout returns the current map.
	layout(ctx context.Context) (*layout, error)
	// rows returns a stripe's rows in the given groups.
	rows(ctx context.Context, id cfs.StripeID, groups []cfs.PGID) ([]cfs.StripeInfo, error)
	// shards returns a device's shards of a stripe, or none if the device does not respond.
	shards(ctx context.Context, d cfs.DeviceID, id cfs.StripeID) ([]shard, error)
	// liveness returns for each stripe whether it is live, dead or still pending.
	liveness(ctx context.Context, refs []cfs.StripeRef) ([]cfs.Fate, error)
}

// checker builds the report of one pass. One goroutine calls visit and confirm; any may call add.
type checker struct {
	source      source
	layout      *layout       // the newest groups, with the devices whose lists are being merged
	settle      time.Duration // the pause between rechecks grows by this much
	reclaimHeld bool          // any number of surplus shards is expected
	suspects    []*observation

	mu     sync.Mutex // guards the fields below
	report Report
	faults uint64 // those that count towards MaxFaults
}

// add records n faults of one kind.
func (c *checker) add(kind Kind, n uint64, examples ...string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	i := slices.IndexFunc(c.report.Faults, func(f Fault) bool { return f.Kind == kind })
	if i < 0 {
		i = len(c.report.Faults)
		c.report.Faults = append(c.report.Faults, Fault{Kind: kind})
	}
	f := &c.report.Faults[i]
	f.Count += n
	if !c.reclaimHeld || !kind.surplus() {
		c.faults += n
	}
	f.Examples = append(f.Examples, examples[:min(len(examples), MaxExamples-len(f.Examples))]...)
}

// full reports whether the check has reached MaxFaults.
func (c *checker) full() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.faults >= MaxFaults
}

// record adds a stripe's final verdict to the report.
func (c *checker) record(o *observation, v *verdict) {
	for _, f := range v.findings {
		c.add(f.kind, 1, f.text)
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.report.Shards += uint64(len(o.shards))
	c.report.Pending += uint64(v.pending)
	for _, row := range o.rows {
		c.report.Stripes++
		c.report.DataBytes += uint64(row.Len)
	}
	if r := &c.report.Reduced; v.absent > 0 && len(v.findings) == 0 {
		r.Stripes, r.DataBytes, r.MostMissing = r.Stripes+1, r.DataBytes+uint64(o.rows[0].Len), max(r.MostMissing, v.absent)
	}
}

// visit classifies a stripe. Suspects are rechecked later, in batches.
func (c *checker) visit(ctx context.Context, o *observation) error {
	if v := c.layout.classify(o); !v.suspect() {
		c.record(o, &v)
		return nil
	}
	c.suspects = append(c.suspects, &observation{stripe: o.stripe, rows: slices.Clone(o.rows), shards: slices.Clone(o.shards)})
	if len(c.suspects) < maxSuspects {
		return nil
	}
	return c.confirm(ctx)
}

// confirm rechecks the suspects until each is cleared or has failed every recheck.
func (c *checker) confirm(ctx context.Context) error {
	for round := 1; len(c.suspects) > 0; round++ {
		if err := conn.Sleep(ctx, time.Duration(round-1)*c.settle); err != nil {
			return err
		}
		verdicts, err := c.recheck(ctx)
		if err != nil {
			return err
		}
		remaining := c.suspects[:0]
		for i, o := range c.suspects {
			switch v := &verdicts[i]; {
			case c.reclaimHeld && len(o.rows) == 0 && !v.changed:
				// A recovery leaves many dead stripes, and they stay dead.
				c.record(o, v)
			case v.suspect() && round < rechecks:
				remaining = append(remaining, o)
			case v.changed:
				c.add(NotChecked, 1, "stripe "+o.stripe.String()+" kept changing")
			default:
				c.record(o, v)
			}
		}
		clear(c.suspects[len(remaining):])
		c.suspects = remaining
	}
	return nil
}

// recheck observes and classifies all suspects again. It reads the map and the rows both before and
// after the devices: if the two reads agree, they were valid while the devices were read.
func (c *checker) recheck(ctx context.Context) ([]verdict, error) {
	before, err := c.source.layout(ctx)
	if err != nil {
		return nil, err
	}
	changed, errs := make([]bool, len(c.suspects)), make([]error, len(c.suspects))
	conn.Parallel(len(c.suspects), func(i int) { changed[i], errs[i] = c.observe(ctx, before, c.suspects[i]) })
	if err := cmp.Or(errs...); err != nil {
		return nil, err
	}
	if err := c.queryLiveness(ctx); err != nil {
		return nil, err
	}
	after, err := c.source.layout(ctx)
	if err != nil {
		return nil, err
	}
	for d := range after.listed { // A device that returned in between has not been read.
		after.listed[d] = after.listed[d] && before.listed[d]
	}
	c.layout = &layout{groups: after.groups, listed: c.layout.listed}
	verdicts := make([]verdict, len(c.suspects))
	for i, o := range c.suspects {
		verdicts[i] = after.classify(o)
		for _, r := range o.rows {
			was, is := before.groups[r.PG], after.groups[r.PG]
			changed[i] = changed[i] || (was == nil) != (is == nil) || was != nil && was.Epoch != is.Epoch
		}
		verdicts[i].changed = verdicts[i].changed || changed[i]
	}
	return verdicts, nil
}

// observe refreshes an observation, and reports whether the stripe's rows changed meanwhile.
func (c *checker) observe(ctx context.Context, l *layout, o *observation) (changed bool, err error) {
	var groups []cfs.PGID
	var devices []cfs.DeviceID
	for _, r := range o.rows {
		groups = append(groups, r.PG)
	}
	for _, s := range o.shards {
		groups, devices = append(groups, s.pg), append(devices, s.device)
	}
	slices.Sort(groups)
	groups = slices.Compact(groups)
	rows, err := c.source.rows(ctx, o.stripe, groups)
	if err != nil {
		return false, err
	}
	for _, r := range rows {
		if g := l.groups[r.PG]; g != nil {
			for _, slot := range g.Slots {
				devices = append(devices, slot.Device, slot.Source)
			}
		}
	}
	slices.Sort(devices)
	o.shards = nil
	for _, d := range slices.Compact(devices) {
		if !l.listed[d] {
			continue
		}
		shards, err := c.source.shards(ctx, d, o.stripe)
		if err != nil {
			return false, err
		}
		o.shards = append(o.shards, shards...)
	}
	o.rows, err = c.source.rows(ctx, o.stripe, groups)
	same := func(a, b cfs.StripeInfo) bool { return a.StripeRef == b.StripeRef && a.Len == b.Len }
	return !slices.EqualFunc(rows, o.rows, same), err
}

// queryLiveness fetches the liveness of the suspects that have shards but no row.
func (c *checker) queryLiveness(ctx context.Context) error {
	var refs []cfs.StripeRef
	var owners []*observation // of each element of refs
	for _, o := range c.suspects {
		o.liveness = map[cfs.PGID]cfs.Fate{}
		for _, s := range o.shards {
			if _, queued := o.liveness[s.pg]; !queued && len(o.rows) == 0 {
				o.liveness[s.pg] = 0
				refs, owners = append(refs, cfs.StripeRef{PG: s.pg, Stripe: o.stripe}), append(owners, o)
			}
		}
	}
	for batch := range slices.Chunk(refs, cfs.MaxFates) {
		fates, err := c.source.liveness(ctx, batch)
		if err != nil {
			return err
		}
		if len(fates) != len(batch) {
			return cfs.Errorf("", cfs.BadRequest, "the leader returned the liveness of %d stripes, want %d", len(fates), len(batch))
		}
		for i, ref := range batch {
			owners[i].liveness[ref.PG] = fates[i]
		}
		owners = owners[len(batch):]
	}
	return nil
}

// finish sorts the faults and returns the report.
func (c *checker) finish() *Report {
	sorted := []Fault{}
	for _, k := range kinds {
		if i := slices.IndexFunc(c.report.Faults, func(f Fault) bool { return f.Kind == k.kind }); i >= 0 {
			sorted = append(sorted, c.report.Faults[i])
		}
	}
	c.report.Faults, c.report.Clean = sorted, len(sorted) == 0 && c.report.Complete
	return &c.report
}
