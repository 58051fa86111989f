package printable

import (
	"fmt"
	"strings"
)

// ShellWord returns s as one word of a bash command. The result is safe to print and has no double
// quote, so a sentence can put the command in double quotes.
func ShellWord(s string) string {
	const plain = "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789_-+./:,@"
	switch {
	case s != "" && strings.Trim(s, plain) == "":
		return s
	case Escape(s) == s && !strings.ContainsAny(s, `'"\`):
		return "'" + s + "'"
	}
	var b strings.Builder
	for _, c := range []byte(s) {
		if c == ' ' || strings.IndexByte(plain, c) >= 0 {
			b.WriteByte(c)
		} else {
			fmt.Fprintf(&b, `\x%02x`, c)
		}
	}
	return "$'" + b.String() + "'"
}
