package node

import (
	"strings"
	"testing"

	"github.com/claudefs/claudefs/cfs"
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
