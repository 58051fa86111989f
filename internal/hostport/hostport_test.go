package hostport

import (
	"net"
	"slices"
	"strings"
	"testing"
)

func TestParseList(t *testing.T) {
	for text, want := range map[string][]string{
		" ":                        nil,
		"a":                        {"a:9400"},
		"a:9400, b:9400":           {"a:9400", "b:9400"},
		" a.example:1 ,10.0.0.1, ": {"a.example:1", "10.0.0.1:9400"},
		"a b:2\r\nc":               {"a:9400", "b:2", "c:9400"},
		"::1,[::2],[fe80::1%e0]:7": {"[::1]:9400", "[::2]:9400", "[fe80::1%e0]:7"},
		":0":                       {":0"},
		"unix:/my dir/s, a":        {"unix:/my dir/s", "a:9400"},
	} {
		if got, err := ParseList(text, ServerPort); err != nil || !slices.Equal(got, want) {
			t.Errorf("ParseList(%q) = %q, %v; want %q", text, got, err, want)
		}
	}
	for _, text := range []string{
		",", "a,,b", ",a", "a:", "a:http", "a:65536", "a:-1", "9400", "a :1", "a;b", "http://a", "http://a:1",
		"[::1", "[]", "unix:", "/run/sock", "a:1:2", "a\x1b", strings.Repeat("a ", maxList+1),
	} {
		if got, err := ParseList(text, ServerPort); err == nil {
			t.Errorf("ParseList(%q) = %q, want an error", text, got)
		}
	}
}

func FuzzParseList(f *testing.F) {
	for _, text := range []string{"a, b:1,", "::1 [::2]:3", "unix:/s,:1", "fe80::1%x", "[unix]"} {
		f.Add(text)
	}
	f.Fuzz(func(t *testing.T, text string) {
		addrs, err := ParseList(text, ServerPort)
		if err != nil {
			return
		}
		for _, addr := range addrs {
			if _, _, err := net.SplitHostPort(addr); err != nil && !strings.HasPrefix(addr, unixPrefix) {
				t.Errorf("%q yields %q: %v", text, addr, err)
			}
		}
		if again, err := ParseList(strings.Join(addrs, ","), 1); err != nil || !slices.Equal(again, addrs) {
			t.Errorf("%q is %q, and then %q, %v", text, addrs, again, err)
		}
	})
}
