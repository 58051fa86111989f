package doctor

import (
	"net/netip"
	"strings"
	"testing"

	"github.com/claudefs/claudefs/cmd/internal/clientcmd"
	"github.com/claudefs/claudefs/wire"
)

func TestCheckRoute(t *testing.T) {
	slow, fast := netip.MustParseAddr("192.0.2.7"), netip.MustParseAddr("198.51.100.7")
	for _, c := range []struct {
		data  wire.DataPath
		given netip.Addr
		want  State
	}{
		{wire.DataPath{Local: slow}, slow, on},
		{wire.DataPath{Local: slow}, fast, off},
		{wire.DataPath{Local: fast, Named: true}, slow, on},
	} {
		got := checkRoute(clientcmd.DataRoute{Paths: []wire.DataPath{c.data}, Given: []wire.DataPath{{Local: c.given}}})
		if got.State != c.want || !strings.Contains(got.Detail, c.data.Local.String()) {
			t.Errorf("data %v, given %v: %+v", c.data, c.given, got)
		}
	}
}
