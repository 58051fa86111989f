package node

import (
	"log/slog"
	"net/netip"
	"strings"
	"testing"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/wire"
)

func TestInvalidNetworks(t *testing.T) {
	for want, cfg := range map[string]Config{
		"want an address with a prefix length": {Networks: []string{"10.1.0.0"}},
		"overlaps":                             {Networks: []string{"10.1.0.0/16", "10.1.2.0/24"}},
		"want at most 8":                       {Networks: strings.Fields(strings.Repeat("10.1.0.0/16 ", 9))},
		"listens only on":                      {Networks: []string{"10.1.0.0/16"}, Listen: "10.1.0.1:9400"},
	} {
		_, err := cfg.parseNetworks()
		wantError(t, err, cfs.Usage, want)
	}
}

// hostWithAddrs is a machine with fixed addresses.
type hostWithAddrs struct {
	wire.Network
	wire.Interfaces
	addrs []netip.Addr
}

func (h hostWithAddrs) LocalAddrs() []netip.Addr { return h.addrs }

func TestWideNetworks(t *testing.T) {
	var host hostWithAddrs
	for addr := range strings.FieldsSeq("127.0.0.1 169.254.0.1 10.0.0.1 10.1.0.1 ::1 fe80::1 fd00::1") {
		host.addrs = append(host.addrs, netip.MustParseAddr(addr))
	}
	for _, c := range []struct {
		network, want string
		warnings      int
	}{
		{"0.0.0.0/0", "10.0.0.1", 1},
		{"10.0.0.0/8", "10.0.0.1", 1},
		{"10.1.0.0/16", "10.1.0.1", 0},
		{"::/0", "fd00::1", 0},
		{"127.0.0.0/8", "127.0.0.1", 0},
		{"169.254.0.0/24", "169.254.0.1", 0},
	} {
		var log strings.Builder
		r := &ownRoute{
			host: host, log: slog.New(slog.NewTextHandler(&log, nil)),
			networks: []netip.Prefix{netip.MustParsePrefix(c.network)}, addrs: make([]netip.Addr, 1),
		}
		r.current()
		r.checked = time.Time{} // A refresh must not repeat the warning.
		got := r.current().Paths[0].Addr.Addr().String()
		if warnings := strings.Count(log.String(), "several local addresses"); got != c.want || warnings != c.warnings {
			t.Errorf("%s: advertises %s with %d warnings, want %s with %d", c.network, got, warnings, c.want, c.warnings)
		}
	}
}

func TestDetectedAddressIsDetectedAgain(t *testing.T) {
	const old = "127.0.0.9:9400"
	for name, c := range map[string]struct {
		detected     bool
		listen, seed string
		want         string
	}{
		"detected":        {true, "0.0.0.0:9400", "127.0.0.1:9400", "127.0.0.1:9400"},
		"explicit":        {false, "0.0.0.0:9400", "127.0.0.1:9400", old},
		"no network yet":  {true, "0.0.0.0:9400", "127.0.0.1:no-such-port", old},
		"listens on host": {true, "127.0.0.5:9400", "127.0.0.1:9400", ""},
	} {
		cfg := Config{ClusterID: "lab", NodeID: 4, DataDir: t.TempDir(), Listen: "0.0.0.0:9400", Advertise: old, Join: []string{c.seed}}
		cfg.joined, cfg.advertiseDetected = true, c.detected
		dir, err := openDataDir(&cfg)
		check(t, err)
		check(t, dir.save())
		check(t, dir.close())
		next := Config{DataDir: cfg.DataDir, Listen: c.listen}
		check(t, next.prepare(t.Context()))
		if next.Advertise != c.want {
			t.Errorf("%s: advertises %q, want %q", name, next.Advertise, c.want)
		}
	}
}
