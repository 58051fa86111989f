package s3

import (
	"net/http"
	"strings"
	"testing"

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
