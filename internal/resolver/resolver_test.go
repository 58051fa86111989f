package resolver

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/claudefs/claudefs/internal/testkit"
)

func addresses(list string) (addrs []netip.Addr) {
	for text := range strings.FieldsSeq(list) {
		addrs = append(addrs, netip.MustParseAddr(text))
	}
	return addrs
}

func TestLastGoodAnswer(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		answers := make(chan string, 1)
		var lookups atomic.Int32
		c := newCache(func(_ context.Context, host string) ([]netip.Addr, error) {
			lookups.Add(1)
			if answer := <-answers; answer != "" {
				return addresses(answer), nil
			}
			return nil, &net.DNSError{Name: host, Err: "no such host"}
		})
		want := func(text string) {
			t.Helper()
			ctx, cancel := context.WithTimeout(t.Context(), time.Second)
			defer cancel()
			addrs, err := c.lookup(ctx, "a")
			if got := fmt.Sprint(addrs, err); got != text || Failed(err) != (err != nil) || err == nil && ctx.Err() != nil {
				t.Errorf("got %s (context: %v), want %s", got, ctx.Err(), text)
			}
		}
		answer := func(text string) {
			answers <- text
			synctest.Wait()
		}
		want("[] lookup a: no response from the name servers")
		want("[] lookup a: no response from the name servers")
		if n := lookups.Load(); n != 1 {
			t.Errorf("%d lookups in flight, want 1", n)
		}
		answer("192.0.2.1") // after both callers have left
		want("[192.0.2.1] <nil>")
		answer("")
		answer("")
		want("[192.0.2.1] <nil>")
		answer("192.0.2.2")
		want("[192.0.2.2] <nil>")
	})
}

func TestCacheIsBounded(t *testing.T) {
	c := newCache(func(context.Context, string) ([]netip.Addr, error) { return addresses("192.0.2.1"), nil })
	for i := range maxNames + 2 {
		if _, err := c.lookup(t.Context(), fmt.Sprint("host-", i)); err != nil {
			t.Fatal(err)
		}
	}
	if len(c.entries) != maxNames {
		t.Errorf("%d names, want %d", len(c.entries), maxNames)
	}
}

func TestDialTriesEveryAddress(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		tried := make(chan string, 8)
		dial := func(ctx context.Context, _, addr string) (net.Conn, error) {
			tried <- addr
			switch addr {
			case "192.0.2.1:1":
				return nil, syscall.ECONNREFUSED
			case "192.0.2.2:1":
				conn, _ := net.Pipe()
				return conn, nil
			}
			<-ctx.Done()
			return nil, ctx.Err()
		}
		_, err := dialAny(t.Context(), dial, "tcp", addresses("2001:db8::1 2001:db8::2 192.0.2.1 192.0.2.2"), "1")
		got := []string{<-tried, <-tried, <-tried, <-tried}
		if want := []string{"[2001:db8::1]:1", "192.0.2.1:1", "[2001:db8::2]:1", "192.0.2.2:1"}; err != nil || !slices.Equal(got, want) {
			t.Errorf("tried %v with error %v, want %v", got, err, want)
		}
		if _, err := dialAny(t.Context(), dial, "tcp", addresses("192.0.2.1"), "1"); !errors.Is(err, syscall.ECONNREFUSED) {
			t.Errorf("got %v, want a refusal", err)
		}
	})
}
