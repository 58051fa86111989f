// Package pathlist reads and writes the lists of paths that "cfs backup restore --files-from"
// takes. A list can hold any file name.
//
//	/projects/report.pdf
//	# a comment
//	"/projects/two\nlines \xff"	# a comment after a quoted path
//
// Each line is a path, without patterns. A line that starts with a double quote is a Go string
// literal. Empty lines, a byte order mark and the carriage return of a line's end are ignored. If
// the input contains NUL, as from "find -print0", that ends each path and nothing else is special.
package pathlist

import (
	"bytes"
	"fmt"
	"io"
	"strconv"
	"strings"
	"unicode/utf8"

	"github.com/claudefs/claudefs/internal/printable"
)

const (
	// MaxPaths bounds a list, which a restore keeps in memory.
	MaxPaths = 1_000_000
	// maxBytes bounds the input, and maxPathBytes one path.
	maxBytes     = 256 << 20
	maxPathBytes = 4096
)

// Format returns the line for a path, without the newline. It is safe to print.
func Format(path string) string {
	if printable.Quote(path) != path || strings.TrimSpace(path) != path || strings.IndexAny(path, "\"#\ufeff") == 0 {
		return strconv.Quote(path)
	}
	return path
}

// Read returns the paths of a list.
func Read(r io.Reader) ([]string, error) {
	text, err := io.ReadAll(io.LimitReader(r, maxBytes+1))
	switch {
	case err != nil:
		return nil, err
	case len(text) > maxBytes:
		return nil, fmt.Errorf("the list exceeds %d MiB: split it", maxBytes>>20)
	case bytes.HasPrefix(text, []byte("\xff\xfe")) || bytes.HasPrefix(text, []byte("\xfe\xff")):
		return nil, fmt.Errorf("the list is UTF-16: save it as UTF-8")
	}
	separator, parse, unit := "\x00", func(s string) (string, error) { return s, nil }, "path"
	if !bytes.Contains(text, []byte{0}) {
		text, separator, parse, unit = bytes.TrimPrefix(text, []byte("\ufeff")), "\n", parseLine, "line"
	} else if text[len(text)-1] != 0 || bytes.Contains(text, []byte{0, 0}) || text[0] == 0 {
		return nil, fmt.Errorf("the list contains NUL, but not one after each path")
	}
	var paths []string
	number := 0
	for item := range strings.SplitSeq(string(text), separator) {
		number++
		switch path, err := parse(item); {
		case err != nil:
			return nil, fmt.Errorf("%s %d: %w", unit, number, err)
		case len(path) > maxPathBytes:
			return nil, fmt.Errorf("%s %d: the path exceeds %d bytes", unit, number, maxPathBytes)
		case path == "":
		case len(paths) == MaxPaths:
			return nil, fmt.Errorf("the list has more than %d paths: split it, or name their directories", MaxPaths)
		default:
			paths = append(paths, path)
		}
	}
	return paths, nil
}

// parseLine returns "" for a line without a path.
func parseLine(line string) (string, error) {
	line = strings.TrimSuffix(line, "\r")
	switch {
	case strings.TrimSpace(line) == "" || line[0] == '#':
		return "", nil
	case line[0] != '"':
		return line, nil
	}
	quoted, err := strconv.QuotedPrefix(line)
	if rest := strings.TrimSpace(line[len(quoted):]); err != nil || rest != "" && rest[0] != '#' || !utf8.ValidString(quoted) {
		return "", fmt.Errorf(`invalid quoted path %.80q: want one such as "/a/two\nlines \xff"`, line)
	}
	path, err := strconv.Unquote(quoted)
	if err != nil || path == "" || strings.Contains(path, "\x00") {
		return "", fmt.Errorf("invalid path %.80q: it is empty or contains NUL", line)
	}
	return path, nil
}
