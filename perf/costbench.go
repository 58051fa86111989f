package perf

import (
	"context"
	"os"
	"strconv"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/perf/internal/benchutil"
	"github.com/claudefs/claudefs/perf/internal/costs"
)

// costsConfig is the table of costs for every front end. One operation is the whole work of a row.
type costsConfig struct {
	Rounds int         `json:"rounds"`
	Limits []costLimit `json:"limits"`
}

// costLimit is a row of the table: a case and its highest cost.
type costLimit struct {
	costs.Case
	costs.Cost
}

// costColumns maps the table's columns to metrics.
var costColumns = []struct {
	name, what string
	metric     Metric
	of         func(costs.Cost) int
}{
	{"queries", "queries", queries, func(c costs.Cost) int { return c.Queries }},
	{"entries", "Raft log entries", LogEntries, func(c costs.Cost) int { return c.Entries }},
	{"puts", "shard puts", shardPuts, func(c costs.Cost) int { return c.Puts }},
	{"gets", "shard gets", shardGets, func(c costs.Cost) int { return c.Gets }},
	{"trips", "serial round trips", roundTrips, func(c costs.Cost) int { return c.Trips }},
}

func costLabels(c costs.Case) Labels {
	return Labels{"engine": c.Front, "op": c.Work, "acl": strconv.FormatBool(c.ACL)}
}

func (c *costsConfig) valid(int64) error {
	for i, l := range c.Limits {
		if err := l.Check(); err != nil {
			return cfs.Errorf("limits", cfs.Usage, "row %d: %w", i+1, err)
		}
	}
	return checkRounds(c.Rounds)
}

// targets returns a limit for each cell of the table.
func (c *costsConfig) targets() []Target {
	var targets []Target
	for _, l := range c.Limits {
		for _, column := range costColumns {
			targets = append(targets, Target{
				Name: l.Case.String() + "-" + column.name, What: column.what + " to " + l.What(),
				Metric: column.metric, Of: costLabels(l.Case), Op: AtMost, Value: float64(column.of(l.Cost)), Kind: KindLimit,
			})
		}
	}
	return targets
}

func (c *costsConfig) run(ctx context.Context, g *gateRun, _ *TargetFile, times int) (rep *Report, err error) {
	if err := CanMount(); err != nil {
		return nil, err
	}
	dir, err := benchutil.TempDir(g.dir)
	if err != nil {
		return nil, err
	}
	b, err := costs.Start(ctx, g.cfg.Cfs, dir)
	if err != nil {
		return nil, err
	}
	defer func() {
		closeErr := b.Close()
		if closeErr == nil {
			closeErr = os.RemoveAll(dir)
		}
		rep, err = afterCleanup(rep, err, closeErr)
	}()
	rep = newReport("costs", "a small cluster in "+g.dir)
	var cases []costs.Case
	for _, l := range c.Limits {
		cases = append(cases, l.Case)
		rep.row(costLabels(l.Case), nil)
	}
	for round, rounds := 1, c.Rounds*times; round <= rounds; round++ {
		got, err := b.Round(ctx, cases, func(c costs.Case) { g.progress.say("round %d of %d: %s", round, rounds, c) })
		if err != nil {
			return nil, err
		}
		for i, row := range rep.Rows {
			v, err := costValues(cases[i], got[cases[i]])
			if err != nil {
				return nil, err
			}
			row.Rounds = append(row.Rounds, v)
		}
	}
	return rep.finish(), nil
}

// costValues returns a cost as metrics. It fails if a count is too low to be true, because a count
// that is stuck at zero would meet every limit.
func costValues(c costs.Case, cost costs.Cost) (Values, error) {
	v := Values{}
	for _, column := range costColumns {
		got, least := column.of(cost), column.of(c.Least())
		if got < least {
			return nil, cfs.Errorf(c.String(), cfs.Invalid, "counted %d %s, but the work needs at least %d", got, column.what, least)
		}
		v[column.metric] = float64(got)
	}
	return v, nil
}
