package printable

import (
	"encoding/json"
	"errors"
	"strconv"
	"strings"
	"testing"
	"unicode/utf8"
)

func TestQuoteAndEscape(t *testing.T) {
	for _, c := range []struct{ in, quoted, escaped string }{
		{"", "", ""},
		{`a "b" c\d`, `a "b" c\d`, `a "b" c\d`},
		{"Größe 日本語\u3000🙂", "Größe 日本語\u3000🙂", "Größe 日本語\u3000🙂"},
		{"a\nb\tc\r", `"a\nb\tc\r"`, `a\nb\tc\r`},
		{"\x1b[2J\"", `"\x1b[2J\""`, `\x1b[2J"`},
		{"\xffé\xc3", `"\xffé\xc3"`, `\xffé\xc3`},
		{"\u009b\u202e\x7f", `"\u009b\u202e\x7f"`, `\u009b\u202e\x7f`},
	} {
		if q, e := Quote(c.in), Escape(c.in); q != c.quoted || e != c.escaped {
			t.Errorf("%q: Quote gives %s and Escape %s, want %s and %s", c.in, q, e, c.quoted, c.escaped)
		}
	}
}

func TestError(t *testing.T) {
	err := errors.Join(errors.New("open \x1b[2J: denied"), errors.New("second"))
	if got, want := Error(err), `open \x1b[2J: denied; second`; got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}

func TestShellWord(t *testing.T) {
	for in, want := range map[string]string{
		"/home/a-1.b": "/home/a-1.b",
		"":            "''",
		"a $b;c":      "'a $b;c'",
		"Größe":       "'Größe'",
		`a'b "c"\`:    `$'a\x27b \x22c\x22\x5c'`,
		"a\n\xff":     `$'a\x0a\xff'`,
	} {
		if got := ShellWord(in); got != want {
			t.Errorf("ShellWord(%q) = %s, want %s", in, got, want)
		}
	}
}

func FuzzPrintable(f *testing.F) {
	for _, seed := range []string{"plain", "a\nb", "\xff", "\x1b]0;x\a", "\x7f\u009b\u202e\U000e0001"} {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, s string) {
		encoded, err := json.Marshal(s)
		if err != nil {
			t.Fatal(err)
		}
		for _, out := range []string{Quote(s), Escape(s), Error(errors.New(s)), JSON(string(encoded))} {
			if !utf8.ValidString(out) || strings.ContainsFunc(out, func(r rune) bool { return !strconv.IsGraphic(r) }) {
				t.Errorf("%q is printed as %q", s, out)
			}
		}
		if back, _ := strconv.Unquote(Quote(s)); Quote(s) != s && back != s {
			t.Errorf("%q is quoted as %s", s, Quote(s))
		}
		var back string
		if err := json.Unmarshal([]byte(JSON(string(encoded))), &back); err != nil || utf8.ValidString(s) && back != s {
			t.Errorf("%q is decoded as %q, error %v", s, back, err)
		}
	})
}
