package units

import (
	"testing"
	"time"
)

func TestParseDuration(t *testing.T) {
	for text, want := range map[string]time.Duration{
		"0": 0, "1h30m": 90 * time.Minute, "1d": day, "5min": 5 * time.Minute, "1.5d": 36 * time.Hour,
		" 1 hour 30 MIN ": 90 * time.Minute, "2w1d": 15 * day, "-1d": -day, "1d500ms": day + time.Second/2,
	} {
		if got, err := ParseDuration(text); err != nil || got != want {
			t.Errorf("ParseDuration(%q) = %v, %v; want %v", text, got, err, want)
		}
	}
	for _, text := range []string{"", "-", "30", "d", "1M", "1y", "1d-1h", "1d30", "1,5h", "99999999w"} {
		if got, err := ParseDuration(text); err == nil {
			t.Errorf("ParseDuration(%q) = %v, want an error", text, got)
		}
	}
}

// FuzzParse checks that every accepted size or duration survives formatting and parsing.
func FuzzParse(f *testing.F) {
	for _, text := range []string{"10GB", "1.5T", "8191.9P", "5.", "1d", "1 hour 5min", "-.5w"} {
		f.Add(text)
	}
	f.Fuzz(func(t *testing.T, text string) {
		var size, again Bytes
		if size.Set(text) == nil && (size < 0 || again.Set(size.String()) != nil || again != size) {
			t.Errorf("size %q is %d, and %d after formatting", text, size, again)
		}
		if d, err := ParseDuration(text); err == nil {
			if again, err := ParseDuration(d.String()); err != nil || again != d {
				t.Errorf("duration %q is %v, and %v, %v after formatting", text, d, again, err)
			}
		}
	})
}
