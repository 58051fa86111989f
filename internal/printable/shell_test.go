package printable

import "testing"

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
