package dirsettings

import (
	"net/url"
	"path"
	"path/filepath"
	"strings"
)

// Escaped is a path or a name that is percent-encoded as text. JSON cannot hold invalid UTF-8, and
// a tag of restic cannot hold a comma.
type Escaped string

// Encode returns the text.
func (e Escaped) Encode() string { return strings.ReplaceAll(url.PathEscape(string(e)), "%2F", "/") }

// MarshalText implements encoding.TextMarshaler.
func (e Escaped) MarshalText() ([]byte, error) { return []byte(e.Encode()), nil }

// UnmarshalText implements encoding.TextUnmarshaler.
func (e *Escaped) UnmarshalText(text []byte) error {
	s, err := url.PathUnescape(string(text))
	*e = Escaped(s)
	return err
}

// Relative returns name relative to dir, and reports whether it is dir or lies below it.
func Relative(dir, name string) (Escaped, bool) {
	rel, err := filepath.Rel(dir, name)
	return Escaped(rel), err == nil && filepath.IsLocal(rel)
}

// Resolve reverses Relative. The result never lies outside dir.
func Resolve(dir string, rel Escaped) string { return path.Join(dir, path.Join("/", string(rel))) }
