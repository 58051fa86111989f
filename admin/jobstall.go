package admin

import (
	"context"
	"math"
	"slices"
	"time"

	"github.com/claudefs/claudefs/admin/internal/conn"
	"github.com/claudefs/claudefs/cfs"
)

// stallTime is how long jobs make no progress before a wait for them searches for lost stripes.
const stallTime = 15 * time.Second

// stallWatch ends a wait for jobs that cannot end. A slot with a lost stripe is never complete,
// because its unfinished move is the only durable record of the loss.
type stallWatch struct {
	conn      *conn.Conn
	doneBytes uint64
	since     time.Time // of the last progress or search
}

// check takes each polled state with the awaited jobs. It returns an error if they have stalled,
// and one of them has a lost stripe to move.
func (w *stallWatch) check(ctx context.Context, s *conn.State, jobs ...cfs.Job) error {
	var done uint64
	for _, j := range jobs {
		done += j.DoneBytes
	}
	if w.since.IsZero() || done != w.doneBytes {
		w.since, w.doneBytes = time.Now(), done
	}
	if len(jobs) == 0 || time.Since(w.since) < stallTime {
		return nil
	}
	defer func() { w.since = time.Now() }()
	search := &lossSearch{conn: w.conn, state: s, budget: math.MaxInt}
	for _, g := range lossyGroups(s, w.conn.Inspect(ctx, s.Map.Nodes...)) {
		at := slices.IndexFunc(jobs, func(j cfs.Job) bool {
			return j.State == cfs.JobRunning && j.Kind != cfs.JobRebalance && g.holds(j.Device)
		})
		if at < 0 {
			continue
		}
		found := false
		// A failed search proves nothing, and the next one repeats it.
		_ = search.each(ctx, &g, func(*cfs.StripeInfo) bool {
			found = true
			return false
		})
		if found {
			return cfs.Errorf("", cfs.IO, "the %v of device %v goes on, but cannot end while files, snapshots or metadata backups "+
				`refer to lost data: see "cfs admin lost"`, jobs[at].Kind, jobs[at].Device)
		}
	}
	return nil
}
