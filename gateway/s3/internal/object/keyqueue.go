package object

import (
	"context"
	"sync"
)

// keyQueue lets one request of this gateway at a time publish a key. Of concurrent replacements
// only one succeeds, so many writers would otherwise use up their attempts. The zero value is
// ready.
type keyQueue struct {
	busy sync.Map // from a key to a channel that is closed when it is free
}

// acquire waits until a key is free, and holds it until release is called.
func (q *keyQueue) acquire(ctx context.Context, key string) (release func(), _ error) {
	for mine := make(chan struct{}); ; {
		other, busy := q.busy.LoadOrStore(key, mine)
		if !busy {
			return func() { q.busy.Delete(key); close(mine) }, nil
		}
		select {
		case <-other.(chan struct{}):
		case <-ctx.Done():
			return nil, ctx.Err()
		}
	}
}
