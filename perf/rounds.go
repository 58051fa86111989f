package perf

import (
	"context"
	"errors"
	"fmt"

	"github.com/claudefs/claudefs/cfs"
)

// maxRounds bounds the rounds of a bench.
const maxRounds = 1000

// Progress is told what a bench is doing, for people who wait; nil for nobody.
type Progress func(text string)

func (p Progress) say(format string, args ...any) {
	if p != nil {
		p(fmt.Sprintf(format, args...))
	}
}

// turn is a row and how one round of it is run.
type turn struct {
	row *Row
	run func(ctx context.Context) (Values, error)
}

// take takes it once, and notes what the layers below the row did meanwhile.
func (t *turn) take(ctx context.Context) (Values, error) {
	var before spending
	var err error
	if t.row.layers != nil {
		if before, err = t.row.layers(ctx); err != nil {
			return nil, err
		}
	}
	ctx, end := observe(ctx, t.row)
	v, err := t.run(ctx)
	if err == nil {
		err = end(v)
	}
	if err != nil || t.row.layers == nil {
		return v, err
	}
	after, err := t.row.layers(ctx)
	t.row.spend(before, after)
	return v, err
}

// interleave runs so many rounds, in each of which every turn is taken once, in
// their order.
func interleave(ctx context.Context, rounds int, turns []turn, progress Progress) error {
	if err := checkRounds(rounds); err != nil {
		return err
	}
	for i := range rounds {
		for _, t := range turns {
			if ctx.Err() != nil {
				return cfs.E("measure", cfs.Canceled, context.Cause(ctx))
			}
			progress.say("round %d of %d: %s", i+1, rounds, t.row.Labels)
			v, err := t.take(ctx)
			if err != nil {
				return cfs.E(t.row.Labels.String(), cfs.KindOf(err), err)
			}
			t.row.Rounds = append(t.row.Rounds, v)
		}
	}
	return nil
}

func checkRounds(rounds int) error {
	if rounds < 1 || rounds > maxRounds {
		return cfs.Errorf("--rounds", cfs.Usage, "invalid value %d: want 1 to %d", rounds, maxRounds)
	}
	return nil
}

func checkTimedRounds(rounds int, runtime Duration) error {
	if runtime <= 0 {
		return cfs.Errorf("--runtime", cfs.Usage, "must be positive")
	}
	return checkRounds(rounds)
}

// runRounds interleaves the turns of r's rows, and returns the finished report.
func (r *Report) runRounds(ctx context.Context, rounds int, turns []turn, progress Progress) (*Report, error) {
	if err := interleave(ctx, rounds, turns, progress); err != nil {
		return nil, err
	}
	return r.finish(), nil
}

// afterCleanup returns the result of a benchmark. A failed cleanup discards the report.
func afterCleanup(rep *Report, err, cleanupErr error) (*Report, error) {
	if cleanupErr != nil {
		return nil, errors.Join(err, cleanupErr)
	}
	return rep, err
}
