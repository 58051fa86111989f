package s3

import (
	"context"
	"net/http"
	"strings"
	"testing"
	"time"

	awss3 "github.com/aws/aws-sdk-go-v2/service/s3"

	"github.com/claudefs/claudefs/internal/testkit"
)

func TestStalledJobLeavesMemoryForOtherKeys(t *testing.T) {
	g := start(t, Config{MemoryBytes: MinMemoryBytes})
	b, job := g.bucket(), g.as(0, 0)
	large := noise(1, 3<<20+17)
	// These need more than the whole budget, and take all large buffers.
	const uploads = MinMemoryBytes / writeBytes
	var conns []*rawConn
	for range uploads {
		c := job.dialRaw()
		c.request(http.MethodPut, job.presignPut(b, "stalled").URL, "Content-Length: 1000000\r\n", strings.Repeat("x", 10000))
		conns = append(conns, c)
	}
	testkit.Eventually(t, "the uploads have begun", func() bool {
		return g.metric("claudefs_s3_requests_in_flight")+g.metric("claudefs_s3_errors_total", "SlowDown") == uploads
	})
	g.put(b, "large", large)
	if g.get(b, "large") != large {
		t.Error("the object differs from what was put")
	}
	wantKeys(t, "keys", listAll(b, listQuery{pageSize: 9}, g), "large")

	for _, c := range conns {
		must(t, c.Close())
	}
	testkit.Eventually(t, "all requests have ended", func() bool { return g.metric("claudefs_s3_requests_in_flight") == 0 })
	const all = MinMemoryBytes - MinMemoryBytes/largeBufferShare
	must(t, g.server.memory.Acquire(t.Context(), "test", all))
}

// exhaustShare takes all memory that a caller may have, until the result is called.
func (g *gateway) exhaustShare(caller string) (release func()) {
	testkit.Eventually(g.t, "all requests have ended", func() bool { return g.server.inFlight.Load() == 0 })
	canceled, cancel := context.WithCancel(g.t.Context())
	cancel() // Acquire then grants only what needs no wait.
	var held int64
	for g.server.memory.Acquire(canceled, caller, readBytes) == nil {
		held += readBytes
	}
	return func() { g.server.memory.Release(caller, held) }
}

// A payload hash gives a request a body reader, as an upload has, even if it has no body.
func TestHangUpEndsWaitingDelete(t *testing.T) {
	g := start(t, Config{MemoryBytes: MinMemoryBytes})
	b := g.bucket()
	g.put(b, "key", "data")
	release, begin := g.exhaustShare(g.key.ID), time.Now()
	ctx, hangUp := context.WithCancel(t.Context())
	go g.DeleteObject(ctx, &awss3.DeleteObjectInput{Bucket: &b, Key: new("key")})
	testkit.Eventually(t, "the delete has arrived", func() bool { return g.server.inFlight.Load() == 1 })
	hangUp()
	testkit.Eventually(t, "the delete has ended", func() bool { return g.server.inFlight.Load() == 0 })
	if time.Since(begin) >= queueTimeout {
		t.Error("the gateway did not notice the hang-up")
	}
	release()
	g.get(b, "key")
}

// versitygw reads the CORS rules for a request with an Origin before it knows the caller.
func TestBrowserRequestIsChargedToItsKey(t *testing.T) {
	g := start(t, Config{MemoryBytes: MinMemoryBytes})
	b := g.bucket()
	g.put(b, "key", "data")
	const request = "GET /key|Origin:http://localhost"
	release, begin := g.exhaustShare(""), time.Now()
	if got := g.exchange(b, request); !strings.Contains(got, "200 OK") || time.Since(begin) >= queueTimeout {
		t.Errorf("anonymous callers held up a signed request:\n%s", got)
	}
	release()

	release = g.exhaustShare(g.key.ID)
	response := make(chan string, 1)
	go func() { response <- g.exchange(b, request) }()
	select {
	case got := <-response:
		t.Errorf("a request exceeded the share of its key:\n%s", got)
	case <-time.After(200 * time.Millisecond):
		release()
		<-response
	}
}
