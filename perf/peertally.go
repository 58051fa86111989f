package perf

import "time"

// stepRun is the result of running a step once.
type stepRun struct {
	values  Values // without the final sync
	disk    Values // nil if the machine has no counters
	elapsed time.Duration
	sync    time.Duration
}

// stepTally combines the runs of a step in one round.
type stepTally struct {
	runs   []stepRun
	timed  time.Duration // of all runs, with their syncs
	failed bool
}

func (t *stepTally) add(run stepRun) {
	t.runs = append(t.runs, run)
	t.timed += run.elapsed + run.sync
}

// values returns the rates over all runs and syncs, the median of the runs' latencies, and the
// disks' bytes for an average run. If metric is Seconds, it adds the time of an average run.
func (t *stepTally) values(metric Metric) Values {
	if t.failed || len(t.runs) == 0 {
		return Values{}
	}
	runs := float64(len(t.runs))
	v := Values{timedRuns: runs, timedSeconds: t.timed.Seconds()}
	if metric == Seconds {
		v[Seconds] = t.timed.Seconds() / runs
	}
	latencies := map[Metric][]float64{}
	for _, run := range t.runs {
		// CPU times and allocations are omitted, because other processes do the work.
		for m, x := range run.values {
			switch m {
			case IOPS, BytesPerSecond:
				v[m] += x * run.elapsed.Seconds() / t.timed.Seconds()
			case P50, P99, P999:
				latencies[m] = append(latencies[m], x)
			}
		}
		for m, bytes := range run.disk {
			v[m] += bytes / runs
		}
	}
	for m, all := range latencies {
		v[m], _ = Median(all)
	}
	return v
}
