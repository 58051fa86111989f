// Package printable makes untrusted text safe to show on a terminal.
//
// File names, client names and error messages from other machines may contain newlines, escape
// sequences, bidirectional overrides or invalid UTF-8. Use [Quote] for a name, [Escape] for a
// sentence that may contain names, and [Error] for an error. All of them leave ordinary text,
// including non-ASCII text, unchanged.
package printable

import (
	"fmt"
	"strconv"
	"strings"
	"unicode/utf16"
	"unicode/utf8"
)

// Quote returns s if it is safe to print, and otherwise s as a Go string literal.
func Quote(s string) string {
	if Escape(s) == s {
		return s
	}
	return strconv.QuoteToGraphic(s)
}

// Escape replaces each unsafe character of s with its Go escape sequence, such as \n or \x1b.
func Escape(s string) string {
	return replaceUnsafe(s, func(char string) string { return strings.Trim(strconv.Quote(char), `"`) })
}

// Error returns the message of err as one safe line. Line breaks, which separate the parts of a
// joined error, become semicolons.
func Error(err error) string {
	lines := strings.FieldsFunc(err.Error(), func(r rune) bool { return r == '\n' || r == '\r' })
	return Escape(strings.Join(lines, "; "))
}

// JSON returns an equivalent of the output of encoding/json that is safe to print. That package
// escapes ASCII control characters, but not DEL, C1 controls or bidirectional overrides.
func JSON(encoded string) string {
	return replaceUnsafe(encoded, func(char string) string {
		if char[0] < ' ' {
			return char // white space between tokens
		}
		var escaped string
		for _, unit := range utf16.Encode([]rune(char)) {
			escaped += fmt.Sprintf(`\u%04x`, unit)
		}
		return escaped
	})
}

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

// replaceUnsafe applies replace to each invalid byte and each non-graphic character of s.
func replaceUnsafe(s string, replace func(char string) string) string {
	var b strings.Builder
	copied := 0
	for i := 0; i < len(s); {
		r, size := utf8.DecodeRuneInString(s[i:])
		if r == utf8.RuneError && size == 1 || !strconv.IsGraphic(r) {
			b.WriteString(s[copied:i])
			b.WriteString(replace(s[i : i+size]))
			copied = i + size
		}
		i += size
	}
	if copied == 0 {
		return s
	}
	return b.String() + s[copied:]
}
