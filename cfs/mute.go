package cfs

import (
	"strings"
	"unicode/utf8"
)

const (
	// MaxMutes bounds the stored mutes. It exceeds the number of health checks.
	MaxMutes = 256
	// MaxMuteNote is the length of the longest note, in bytes.
	MaxMuteNote = 200

	maxCheckCode = 64
)

// Mute hides the warnings of a health check (LevelMutes).
type Mute struct {
	Code    string
	UntilNS int64  // when it expires, in Unix time; 0 for never
	Note    string // the administrator's reason
}

// Valid reports whether m may be stored. The check need not be one that this version has.
func (m Mute) Valid() bool { return ValidCheckCode(m.Code) && m.UntilNS >= 0 && ValidMuteNote(m.Note) }

// ValidCheckCode reports whether s has the form of a health check's code.
func ValidCheckCode(s string) bool {
	return s != "" && len(s) <= maxCheckCode && strings.Trim(s, "abcdefghijklmnopqrstuvwxyz0123456789-") == ""
}

// ValidMuteNote reports whether s may be the note of a mute.
func ValidMuteNote(s string) bool { return len(s) <= MaxMuteNote && utf8.ValidString(s) }
