package client

import (
	"sync"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client/internal/session"
	"github.com/claudefs/claudefs/internal/ctxtime"
	"github.com/claudefs/claudefs/internal/optrace"
	"github.com/claudefs/claudefs/wire"
)

// Bounds of the commits that nobody waits for.
const (
	// maxCombinedOps bounds the operations of a common command.
	maxCombinedOps = 64
	// combineWorkers bounds the common commands in flight.
	combineWorkers = 4
	// combineAfter is how long the first waits for others.
	combineAfter = 5 * time.Millisecond
)

// combiner puts the commits of many inodes into common commands.
type combiner struct {
	mu      sync.Mutex
	queue   []*combined // at most one of each inode in the table
	workers int
}

// combined is a commit that waits for its turn.
type combined struct {
	sess    *session.Session
	ops     []cfs.Op
	extents int
	inline  uint64
	res     []cfs.Result
	err     error
	done    chan struct{}
}

// inlineOf is how many bytes of files are in extents.
func inlineOf(rows []cfs.Extent) (n uint64) {
	for i := range rows {
		n += uint64(len(rows[i].Inline))
	}
	return n
}

// carry carries out operations together with others, or alone where that is refused.
func (m *combiner) carry(c *Client, s *session.Session, ops []cfs.Op) ([]cfs.Result, error) {
	k := &combined{sess: s, ops: ops, done: make(chan struct{})}
	for i := range ops {
		k.extents += len(ops[i].Extents)
		k.inline += inlineOf(ops[i].Extents)
	}
	m.mu.Lock()
	m.queue = append(m.queue, k)
	if m.workers < combineWorkers {
		m.workers++
		c.wg.Add(1)
		go m.work(c)
	}
	m.mu.Unlock()
	<-k.done // closing the client cancels the command
	return k.res, k.err
}

func (m *combiner) work(c *Client) {
	defer c.wg.Done()
	ctxtime.Sleep(c.ctx, combineAfter)
	for {
		group := m.take()
		if len(group) == 0 {
			return
		}
		c.commitGroup(group)
	}
}

// take is what the next command carries; a worker that gets nothing has ended.
func (m *combiner) take() []*combined {
	m.mu.Lock()
	defer m.mu.Unlock()
	ops, extents, inline, n := 0, 0, uint64(0), 0
	for ; n < len(m.queue); n++ {
		k := m.queue[n]
		ops, extents, inline = ops+len(k.ops), extents+k.extents, inline+k.inline
		if n > 0 && (k.sess != m.queue[0].sess || ops > maxCombinedOps || extents > maxBatchExtents || inline > maxBatchInline) {
			break
		}
	}
	group := m.queue[:n:n]
	if m.queue = m.queue[n:]; n == 0 {
		m.queue = nil
		m.workers--
	}
	return group
}

// commitGroup carries out commits in one command. One that is refused spoils it for all: then each
// goes alone.
func (c *Client) commitGroup(group []*combined) {
	var ops []cfs.Op
	for _, k := range group {
		ops = append(ops, k.ops...)
	}
	c.stats.commits.Add(1)
	ctx, end := c.conn.BeginTrace(optrace.Commit, 0)
	res, _, err := c.doIn(ctx, group[0].sess, cfs.Cred{}, ops)
	end(err)
	alone := err != nil && len(group) > 1 && !wire.Transient(err) && cfs.KindOf(err) != cfs.NoSession
	for _, k := range group {
		switch {
		case alone:
			c.stats.commits.Add(1)
			k.res, _, k.err = c.doIn(c.ctx, k.sess, cfs.Cred{}, k.ops)
		case err != nil:
			k.err = err
		default:
			k.res, res = res[:len(k.ops)], res[len(k.ops):]
		}
		close(k.done)
	}
}
