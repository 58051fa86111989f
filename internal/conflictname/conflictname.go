// Package conflictname defines the names that replication gives to displaced directory entries.
// Replication writes them, and the S3 gateway reads them to apply a bucket's policy.
//
//	name := conflictname.Prefix("prod.env") + "site-a-42" // ".prod.env.cfs-conflict-site-a-42"
//	original, kind := conflictname.Original(name)         // "prod.env", conflictname.Known
package conflictname

import (
	"fmt"
	"hash/crc32"
	"strings"
	"unicode/utf8"
)

const (
	// Tag follows NAME in a conflict name, which is ".NAME.cfs-conflict-SITE-INO".
	Tag = ".cfs-conflict-"
	// ParkedTag starts the temporary name of a link that replication is moving.
	ParkedTag = ".cfs-moving-"
	// LostName is NAME for a parked link whose own name is lost.
	LostName = "moved"

	// maxNameBytes bounds NAME, so that the whole fits cfs.MaxName. A longer one is cut, and ends in
	// "~" and a checksum, which take checksumBytes.
	maxNameBytes  = 160
	checksumBytes = 9
)

// Kind says what a name reveals about the name that it replaces.
type Kind int

// The kinds of names.
const (
	Ordinary Kind = iota // It replaces no name.
	Known                // It contains the whole original name.
	Unknown              // The original name was cut or lost, or may have been.
)

// Original returns the name that a name replaces. It returns the name itself unless the kind is
// Known.
func Original(name string) (string, Kind) {
	if strings.HasPrefix(name, ParkedTag) {
		return name, Unknown
	}
	prefix, ok := CutPrefix(name)
	if !ok {
		return name, Ordinary
	}
	original := prefix[1 : len(prefix)-len(Tag)]
	isCut := len(original) > maxNameBytes-utf8.UTFMax && original[len(original)-checksumBytes] == '~'
	if isCut || original == LostName {
		return name, Unknown
	}
	return original, Known
}

// CutPrefix returns the part of a conflict name that all copies of one name share.
func CutPrefix(name string) (prefix string, ok bool) {
	at := strings.LastIndex(name, Tag)
	if at < 2 || name[0] != '.' {
		return "", false
	}
	return name[:at+len(Tag)], true
}

// Prefix returns the start of all conflict names for a name.
func Prefix(name string) string {
	if prefix, ok := CutPrefix(name); ok {
		name = prefix[1 : len(prefix)-len(Tag)]
	}
	if len(name) > maxNameBytes {
		name = fmt.Sprintf("%s~%08x", Shorten(name, maxNameBytes-checksumBytes), crc32.ChecksumIEEE([]byte(name)))
	}
	return "." + name + Tag
}

// Shorten cuts s to at most n bytes, and not within a character if it is UTF-8.
func Shorten(s string, n int) string {
	if len(s) <= n {
		return s
	}
	for cut := n; cut > n-utf8.UTFMax; cut-- {
		if utf8.RuneStart(s[cut]) {
			return s[:cut]
		}
	}
	return s[:n]
}
