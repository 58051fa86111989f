package suite

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"math/rand/v2"
	"os"
	"time"

	"github.com/claudefs/claudefs/deploy/internal/report"
	"github.com/claudefs/claudefs/internal/latency"
	"github.com/claudefs/claudefs/internal/verify/posixcheck"
)

const (
	lagFileBytes = 4 << 10
	// lagPoll is the resolution of the measurement.
	lagPoll = time.Millisecond
	// lagTimeout is how long a file may take to arrive, which includes any backlog.
	lagTimeout = 2 * time.Minute
	// lagJitter is the longest pause between samples. Without it, each write would follow the end of
	// a replication batch, and never meet one in flight or an idle link.
	lagJitter = 20 * time.Millisecond
)

// measureLag times small files from the return of fsync at one site until their data can be read
// at the other. The target applies to the slower direction.
func measureLag(ctx context.Context, w *worker, a, b string) error {
	samples := pick(w.Options, 10, 300)
	var worst time.Duration
	var files uint64
	for i, d := range []struct{ name, from, to string }{{"site A to site B", a, b}, {"site B to site A", b, a}} {
		lags, err := sampleLag(ctx, samples, w.Options.sampleTime(), fmt.Sprintf("%s/%d-", d.from, i), fmt.Sprintf("%s/%d-", d.to, i))
		if !w.check(d.name, err) {
			return nil
		}
		w.measure("median from "+d.name, milliseconds(lags.Quantile(0.5)), "ms")
		w.measure("p99 from "+d.name, milliseconds(lags.Quantile(0.99)), "ms")
		files += lags.Count()
		worst = max(worst, lags.Quantile(0.99))
	}
	w.measure(report.CrossSiteLag, milliseconds(worst), "ms")
	w.note("%d files; p99 in the slower direction: %.0f ms", files, milliseconds(worst))
	return nil
}

// sampleLag times a number of files, or as many as start within limit. Their paths begin with from
// and to. One more file comes first, which waits for any earlier changes to be replicated.
func sampleLag(ctx context.Context, samples int, limit time.Duration, from, to string) (*latency.Histogram, error) {
	arrival := func(n int) (time.Duration, error) {
		return timeArrival(ctx, fmt.Sprint(from, n), fmt.Sprint(to, n), posixcheck.Content(uint64(n), lagFileBytes))
	}
	if _, err := arrival(0); err != nil {
		return nil, err
	}
	lags := new(latency.Histogram)
	for n, begin := 1, time.Now(); n == 1 || n <= samples && time.Since(begin) < limit; n++ {
		time.Sleep(rand.N(lagJitter))
		lag, err := arrival(n)
		if err != nil {
			return nil, err
		}
		lags.Record(lag, 1)
	}
	return lags, nil
}

// timeArrival writes a file, and returns how long its replica takes to be complete.
func timeArrival(ctx context.Context, path, replica string, data []byte) (time.Duration, error) {
	if err := posixcheck.WriteFile(path, data); err != nil {
		return 0, err
	}
	for start := time.Now(); ctx.Err() == nil; time.Sleep(lagPoll) {
		got, err := os.ReadFile(replica)
		switch {
		case err != nil && !errors.Is(err, fs.ErrNotExist):
			return 0, err
		case !bytes.HasPrefix(data, got):
			return 0, fmt.Errorf("%s has wrong data at byte %d", replica, posixcheck.FirstDifference(got, data))
		case len(got) == len(data):
			return time.Since(start), nil
		case time.Since(start) > lagTimeout:
			return 0, fmt.Errorf("%s has not arrived after %v", replica, lagTimeout)
		}
	}
	return 0, ctx.Err()
}
