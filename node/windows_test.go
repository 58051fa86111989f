package node

import "testing"

func TestWindowsFollowTheMachine(t *testing.T) {
	small, large := Windows{128 << 20, 256 << 20, 64 << 20, 8, 1, 256, 512}, Machine{512 << 30, 64, 65536}
	for _, tc := range []struct {
		name    string
		cfg     Config
		devices int
		want    Windows
	}{
		{"no machine", Config{}, 24, small},
		{"two cores", Config{Machine: Machine{4 << 30, 2, 4096}}, 6, small},
		{"little memory", Config{Machine: Machine{1 << 30, 64, 1024}}, 24, small},
		{"24 drives", Config{Machine: large}, 24, Windows{1536 << 20, 32 << 30, 1 << 30, 96, 12, 256, 4096}},
		{"2 drives", Config{Machine: large}, 2, Windows{128 << 20, 32 << 30, 32 << 30 / 10, 8, 1, 1024, 4096}},
		{"overridden", Config{Machine: large, Windows: small}, 24, small},
		{"connections take all files", Config{Machine: Machine{OpenFiles: 65536}, MaxConnections: 61440}, 2, small},
	} {
		got := tc.cfg.windows(tc.devices)
		if err := got.check(tc.cfg.Machine); got != tc.want || err != nil {
			t.Errorf("%s: got %+v, %v; want %+v", tc.name, got, err, tc.want)
		}
	}
}
