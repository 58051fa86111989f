package tenants

import "github.com/claudefs/claudefs/internal/chanlock"

// versioned caches a value that is derived from one version of the state. The zero value is empty.
type versioned[T any] struct {
	mu      chanlock.Mutex // held during a load, so that concurrent callers share it
	loaded  bool
	version uint64
	value   T
}

// get returns the value as of version or later. It calls load if the cached one is older.
func (c *versioned[T]) get(version uint64, load func() (T, error)) (T, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if !c.loaded || c.version < version {
		value, err := load()
		if err != nil {
			return value, err
		}
		c.loaded, c.version, c.value = true, version, value
	}
	return c.value, nil
}
