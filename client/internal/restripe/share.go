package restripe

import (
	"context"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/wire"
	"github.com/claudefs/claudefs/wire/wirepb"
)

const (
	// helperTimeout limits another server's rewrite of a window. The time that helperBytes take at
	// this server's rate is added to it.
	helperTimeout = 10 * time.Second
	helperBytes   = 32 << 20
	// helperRest is how long a server gets no windows after a failure.
	helperRest = 10 * time.Second
)

// helpers returns the other servers that can take windows now, in random order.
func (r *Worker) helpers() (nodes []cfs.Node) {
	if r.cfg.Node == 0 {
		return nil
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, n := range r.mover.Sessions.Maps.Current().Nodes {
		if n.ID != r.cfg.Node && n.State == cfs.StateUp && time.Since(r.resting[n.ID]) > helperRest {
			nodes = append(nodes, n)
		}
	}
	rand.Shuffle(len(nodes), func(i, j int) { nodes[i], nodes[j] = nodes[j], nodes[i] })
	return nodes
}

// backlog is the windows of one query, and the results of their workers.
type backlog struct {
	windows   chan cfs.Window
	returned  chan cfs.Window // by servers that have failed
	rewritten atomic.Int64
	noSpace   atomic.Pointer[error]
}

// work rewrites windows, and returns how many it changed. Other servers take part if there are more
// windows than local workers. It fails only if the cluster is full, and then leaves the rest.
func (r *Worker) work(ctx context.Context, windows []cfs.Window) (rewritten int, err error) {
	b := &backlog{windows: make(chan cfs.Window, len(windows)), returned: make(chan cfs.Window, len(windows))}
	var small []cfs.Window
	for _, w := range windows {
		if isSmallFile(w) {
			small = append(small, w)
		} else {
			b.windows <- w
		}
	}
	if rewritten, err = r.repack(ctx, small); err != nil {
		return rewritten, err
	}
	close(b.windows)
	r.drain(ctx, b, b.windows, r.helpers())
	close(b.returned)
	r.drain(ctx, b, b.returned, nil)
	if full := b.noSpace.Load(); full != nil {
		err = *full
	}
	return rewritten + int(b.rewritten.Load()), err
}

// drain runs restripeWorkers workers here and for each helper, until a closed queue is empty.
func (r *Worker) drain(ctx context.Context, b *backlog, queue <-chan cfs.Window, helpers []cfs.Node) {
	var workers []func()
	for i := 0; i < restripeWorkers*(1+len(helpers)) && len(queue) > 0; i++ {
		step := r.rewriteHere
		if i >= restripeWorkers {
			helper := helpers[i%len(helpers)]
			step = func(ctx context.Context, b *backlog, w cfs.Window) bool { return r.delegate(ctx, b, w, helper) }
		}
		w := <-queue // before any worker runs, so that each gets one
		workers = append(workers, func() {
			for more := true; more && ctx.Err() == nil && b.noSpace.Load() == nil && step(ctx, b, w); {
				w, more = <-queue
			}
		})
	}
	var running sync.WaitGroup
	for _, worker := range workers {
		running.Go(worker)
	}
	running.Wait()
}

// rewriteHere rewrites a window with this client, and reports whether to go on.
func (r *Worker) rewriteHere(ctx context.Context, b *backlog, w cfs.Window) bool {
	bytes, err := r.Window(ctx, w)
	if bytes > 0 {
		b.rewritten.Add(1)
	}
	if err = r.counted(ctx, w.Ino, err); err != nil {
		b.noSpace.Store(&err)
	}
	return err == nil
}

// delegate has another server rewrite a window, and reports whether it can take more. A repeat
// after a timeout is safe, because the swap is conditional.
func (r *Worker) delegate(ctx context.Context, b *backlog, w cfs.Window, to cfs.Node) bool {
	timeout := helperTimeout
	if r.cfg.RateBytes > 0 {
		timeout += helperBytes * time.Second / time.Duration(r.cfg.RateBytes)
	}
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	req, reply := &wirepb.Restripe{Window: &wirepb.Window{Ino: uint64(w.Ino), Off: w.Off, End: w.End}}, &wirepb.RestripeReply{}
	_, err := r.mover.Sessions.Meta.Call(ctx, to.Addr, wire.OpRestripe, req, nil, reply, nil)
	switch {
	case cfs.KindOf(err) == cfs.NoSpace:
		b.noSpace.Store(&err)
	case err != nil:
		r.log.Debug("another server did not restripe a range", "node", to.ID, "err", err)
		r.mu.Lock()
		r.resting[to.ID] = time.Now()
		r.mu.Unlock()
		b.returned <- w
	case reply.Rewritten:
		b.rewritten.Add(1)
	}
	return err == nil
}
