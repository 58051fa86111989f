package wire

import (
	"fmt"
	"strings"
	"time"

	"github.com/claudefs/claudefs/internal/printable"
	"github.com/claudefs/claudefs/wire/wirepb"
)

// Limits of a wirepb.Loss.
const (
	// LossMemory is how long the status names a loss.
	LossMemory = time.Hour
	// MaxLossPaths bounds the paths that a report lists.
	MaxLossPaths = 5
	maxLossText  = 256
)

// LossText returns a text field of a wirepb.Loss. Of a long text it keeps the end.
func LossText(s string) []byte {
	if len(s) > maxLossText {
		s = "..." + s[len(s)-maxLossText+3:]
	}
	return []byte(s)
}

// DescribeLoss returns a printable sentence of bounded length about a client's loss, and the same
// without the paths and other text from that client.
func DescribeLoss(client string, l *wirepb.Loss) (text, summary string) {
	quote := func(b []byte) string { return printable.Quote(string(LossText(string(b)))) }
	files := "1 file"
	if l.Files != 1 {
		files = fmt.Sprint(l.Files, " files")
	}
	summary = fmt.Sprintf("client %s has lost uncommitted changes to %s", quote([]byte(client)), files)
	if len(l.Paths) == 0 {
		return summary, summary
	}
	var paths []string
	for _, p := range l.Paths[:min(len(l.Paths), MaxLossPaths)] {
		paths = append(paths, quote(p))
	}
	if uint64(len(paths)) < l.Files {
		paths = append(paths, "...")
	}
	text = fmt.Sprintf("%s: %s (%s)", summary, strings.Join(paths, ", "), printable.Escape(string(LossText(string(l.Cause)))))
	if len(l.RecoveryDir) > 0 {
		text += "; its recovery files are in " + quote(l.RecoveryDir)
	}
	return text, summary
}
