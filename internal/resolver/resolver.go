package resolver

import (
	"cmp"
	"context"
	"errors"
	"net"
	"net/netip"
	"slices"
	"sync"
	"time"
)

const (
	// lookupTimeout allows for two silent name servers, at the system's 5 s each, twice.
	lookupTimeout = 25 * time.Second
	// refreshWait is how long a lookup may run before callers get the last good answer instead.
	refreshWait = 50 * time.Millisecond
	// maxNames bounds the cache: the servers and gateways of several large clusters.
	maxNames = 4096
)

// shared is the process's cache.
var shared = newCache(hedgedLookup)

// Lookup returns at least one address of a host, which may be an IP address itself.
func Lookup(ctx context.Context, host string) ([]netip.Addr, error) {
	if addr, err := netip.ParseAddr(host); err == nil {
		return []netip.Addr{addr.Unmap()}, nil
	}
	return shared.lookup(ctx, host)
}

// ListenAddr returns the address of a host that net.Listen would choose: IPv4 if there is one.
func ListenAddr(ctx context.Context, host string) (netip.Addr, error) {
	addrs, err := Lookup(ctx, host)
	if err != nil {
		return netip.Addr{}, err
	}
	return addrs[max(0, slices.IndexFunc(addrs, netip.Addr.Is4))], nil
}

// Failed reports whether the cause of err is a failed lookup.
func Failed(err error) bool {
	_, ok := errors.AsType[*net.DNSError](err)
	return ok
}

// Unresolved returns an error if the host of HOST:PORT has been looked up, but has no answer yet.
// It explains the timeout of a caller that waited for another goroutine's Dial.
func Unresolved(addr string) error {
	host, _, _ := net.SplitHostPort(addr) // A malformed address has no entry.
	shared.mu.Lock()
	defer shared.mu.Unlock()
	if e := shared.entries[host]; e != nil && e.addrs == nil {
		return e.failure(host)
	}
	return nil
}

type lookupFunc func(ctx context.Context, host string) ([]netip.Addr, error)

// cache keeps the last good answer for each name, and runs one lookup at a time for it.
type cache struct {
	source lookupFunc

	mu      sync.Mutex // guards the entries too
	entries map[string]*entry
}

type entry struct {
	addrs []netip.Addr  // the last good answer
	err   error         // the result of the last lookup
	began time.Time     // of the latest lookup
	done  chan struct{} // closed when that ends; nil afterwards
}

// failure returns why the entry has no answer.
func (e *entry) failure(host string) error {
	return cmp.Or[error](e.err, &net.DNSError{Name: host, Err: "no response from the name servers", IsTimeout: true})
}

func newCache(source lookupFunc) *cache {
	return &cache{source: source, entries: map[string]*entry{}}
}

func (c *cache) lookup(ctx context.Context, host string) ([]netip.Addr, error) {
	c.mu.Lock()
	if c.entries[host] == nil && ctx.Err() != nil {
		c.mu.Unlock()
		return nil, ctx.Err() // No name server was asked, so none is to blame.
	}
	e := c.refreshLocked(host)
	done := e.done
	var slow <-chan time.Time
	if e.addrs != nil {
		slow = time.After(refreshWait - time.Since(e.began))
	}
	c.mu.Unlock()

	select {
	case <-done:
	case <-slow:
	case <-ctx.Done():
	}

	c.mu.Lock()
	defer c.mu.Unlock()
	switch {
	case e.addrs != nil:
		return slices.Clone(e.addrs), nil
	case errors.Is(ctx.Err(), context.Canceled):
		return nil, ctx.Err()
	}
	return nil, e.failure(host)
}

// refreshLocked returns the entry of a host, with a lookup in flight.
func (c *cache) refreshLocked(host string) *entry {
	e := c.entries[host]
	if e == nil {
		if len(c.entries) >= maxNames {
			c.evictLocked()
		}
		e = &entry{}
		c.entries[host] = e
	}
	if e.done == nil {
		e.began, e.done = time.Now(), make(chan struct{})
		go c.refresh(host, e)
	}
	return e
}

func (c *cache) refresh(host string, e *entry) {
	ctx, cancel := context.WithTimeout(context.Background(), lookupTimeout)
	defer cancel()
	addrs, err := c.source(ctx, host)
	c.mu.Lock()
	defer c.mu.Unlock()
	// Even "no such host" keeps the old answer: a name server that has just started says that until it
	// has loaded its zones or leases.
	if err == nil {
		e.addrs = addrs
	}
	e.err = err
	close(e.done)
	e.done = nil
}

// evictLocked removes the least recently used name.
func (c *cache) evictLocked() {
	var victim string
	var oldest *entry
	for host, e := range c.entries {
		if oldest == nil || e.began.Before(oldest.began) {
			victim, oldest = host, e
		}
	}
	delete(c.entries, victim)
}
