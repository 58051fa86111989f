package object

import (
	"context"
	"errors"
	"sync"

	"github.com/claudefs/claudefs/cfs"
)

// maxQuotaRetries bounds how often a write waits for completions.
const maxQuotaRetries = 8

// completions tracks this gateway's CompleteMultipartUpload requests. During one, a quota counts
// both the object and its parts, which must not fail other uploads. The zero value is ready.
type completions struct {
	running sync.Map // each key is a channel that is closed when its request ends
}

// begin registers a completion until end is called.
func (c *completions) begin() (end func()) {
	done := make(chan struct{})
	c.running.Store(done, nil)
	return func() {
		c.running.Delete(done)
		close(done)
	}
}

// outlast calls write, and repeats it after the running completions if a quota refuses it.
func (c *completions) outlast(ctx context.Context, write func() error) error {
	for retries := 0; ; retries++ {
		err := write()
		if !errors.Is(err, cfs.QuotaExceeded) || retries == maxQuotaRetries {
			return err
		}
		again := retries == 0 // A completion may have ended since the refusal.
		for done := range c.running.Range {
			select {
			case <-done.(chan struct{}):
				again = true
			case <-ctx.Done():
				return ctx.Err()
			}
		}
		if !again {
			return err
		}
	}
}
