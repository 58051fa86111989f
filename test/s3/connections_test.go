package s3

import (
	"bufio"
	"io"
	"net"
	"net/http"
	"strings"
	"testing"

	"github.com/claudefs/claudefs/internal/testkit"
	"github.com/claudefs/claudefs/test/internal/harness"
)

// A gateway whose connections are all idle admits new ones, and the status warns of its limit.
func TestS3IdleConnections(t *testing.T) {
	testkit.Long(t)
	if harness.InChild(t) {
		return
	}
	const limit, warning = 8192, "gateway-connections"
	env := s3Demo(t)
	status := func() string {
		return harness.Output(t, harness.Binary(t), "admin", "status", "--json", "--server", env["CFS_SERVER"], "--identity-dir", env["CFS_IDENTITY_DIR"])
	}
	for i := range limit + 100 {
		if i == limit && strings.Contains(status(), warning) {
			t.Error("the status warns before a connection has met the limit")
		}
		c, err := net.Dial("tcp", strings.TrimPrefix(env["AWS_ENDPOINT_URL"], "http://"))
		must(t, err)
		defer c.Close()
		_, err = io.WriteString(c, "GET / HTTP/1.1\r\nHost: localhost\r\n\r\n")
		must(t, err)
		if resp, err := http.ReadResponse(bufio.NewReader(c), nil); err != nil || resp.StatusCode != http.StatusForbidden {
			t.Fatalf("the anonymous request of connection %d got %v, %v", i, resp, err)
		}
	}
	testkit.Eventually(t, "the status warns", func() bool { return strings.Contains(status(), warning) })
}
