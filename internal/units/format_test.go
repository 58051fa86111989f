package units

import (
	"math"
	"testing"
	"time"
)

func TestFormat(t *testing.T) {
	for n, want := range map[uint64]string{
		0: "0 B", 1023: "1023 B", 1024: "1.0 KiB", 8 << 30: "8.0 GiB", 1<<40 - 1: "1.0 TiB", 1<<64 - 1: "16.0 EiB",
	} {
		if got := Format(n); got != want {
			t.Errorf("Format(%d) = %q, want %q", n, got, want)
		}
	}
}

func TestFormatDuration(t *testing.T) {
	for d, want := range map[time.Duration]string{
		0: "0s", 1500 * time.Millisecond: "1.5s", time.Minute: "1m", 171 * time.Second: "2m51s",
		week: "7d", -25 * time.Hour: "-1d1h", day + time.Millisecond: "1d1ms",
		math.MinInt64: "-106751d23h47m16.854775808s",
	} {
		got := FormatDuration(d)
		if back, err := ParseDuration(got); got != want || back != d || err != nil {
			t.Errorf("%v: got %q, want %q; it parses as %v, %v", d, got, want, back, err)
		}
	}
}
