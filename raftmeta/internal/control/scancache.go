package control

import (
	"time"

	"github.com/claudefs/claudefs/internal/chanlock"
	"github.com/claudefs/claudefs/raftmeta/fsm"
)

const (
	// minCachedRows is the size from which the result of a scan is reused.
	minCachedRows = 1000
	// cacheTimePerRow is how long a result is reused, for each row that it took. A row takes under a
	// microsecond, so repeated requests cost at most a twentieth of a core.
	cacheTimePerRow = 20 * time.Microsecond
)

// ScanCache limits how often a report scans a table of unbounded size. The result of a small scan
// is always current; a larger one is reused for a time in proportion to its rows. The zero value is
// empty, and it is safe for concurrent use.
type ScanCache[T any] struct {
	mu      chanlock.Mutex // held during a scan, so that concurrent callers share it
	value   T
	expires time.Time
}

// Read is like the function Read, but may return an earlier result, which callers share and must
// not modify. If valid is not nil, it reports whether that result may be used in the current state.
func (c *ScanCache[T]) Read(log Log, scan func(fsm.Reader) (T, error), valid func(fsm.Reader, T) (bool, error)) (T, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	return Read(log, func(r fsm.Reader) (value T, err error) {
		reuse := time.Now().Before(c.expires)
		if reuse && valid != nil {
			reuse, err = valid(r, c.value)
		}
		if reuse || err != nil {
			return c.value, err
		}
		counted := &rowCounter{Reader: r}
		value, err = scan(counted)
		c.value, c.expires = value, time.Time{}
		if err == nil && counted.rows >= minCachedRows {
			c.expires = time.Now().Add(time.Duration(counted.rows) * cacheTimePerRow)
		}
		return value, err
	})
}

// rowCounter counts the rows that scans visit.
type rowCounter struct {
	fsm.Reader
	rows int64
}

func (c *rowCounter) Scan(lo, hi []byte, fn func(k, v []byte) (bool, error)) error {
	return c.Reader.Scan(lo, hi, func(k, v []byte) (bool, error) {
		c.rows++
		return fn(k, v)
	})
}
