package loss

import (
	"fmt"
	"strings"
	"time"

	"github.com/claudefs/claudefs/internal/printable"
	"github.com/claudefs/claudefs/wire/wirepb"
)

// Limits of a wirepb.Loss.
const (
	// Memory is how long the status names a loss.
	Memory = time.Hour
	// MaxPaths bounds the paths that a report lists.
	MaxPaths = 5
	maxText  = 256
)

// Text returns a text field of a wirepb.Loss. Of a long text it keeps the end.
func Text(s string) []byte {
	if len(s) > maxText {
		s = "..." + s[len(s)-maxText+3:]
	}
	return []byte(s)
}

// Describe returns a printable sentence of bounded length about a client's loss, and the same
// without the paths and other text from that client.
func Describe(client string, l *wirepb.Loss) (text, summary string) {
	files := "1 file"
	if l.Files != 1 {
		files = fmt.Sprint(l.Files, " files")
	}
	summary = fmt.Sprintf("client %s has lost uncommitted changes to %s", quote([]byte(client)), files)
	if len(l.Paths) == 0 {
		return summary, summary
	}
	var paths []string
	for _, p := range l.Paths[:min(len(l.Paths), MaxPaths)] {
		paths = append(paths, quote(p))
	}
	if uint64(len(paths)) < l.Files {
		paths = append(paths, "...")
	}
	text = fmt.Sprintf("%s: %s (%s)", summary, strings.Join(paths, ", "), printable.Escape(string(Text(string(l.Cause)))))
	if len(l.RecoveryDir) > 0 {
		text += "; its recovery files are in " + quote(l.RecoveryDir)
	}
	return text, summary
}

// MaxMappedFiles bounds the wirepb.MappedFiles of a heartbeat.
const MaxMappedFiles = 64

// DescribeMapped is like Describe, for a file in which two clients can lose each other's stores.
func DescribeMapped(f *wirepb.MappedFile) (text, summary string) {
	var clients []string
	for _, name := range f.Clients[:min(len(f.Clients), 2)] {
		clients = append(clients, quote(name))
	}
	sentence := func(file string) string {
		return fmt.Sprintf("clients %s write to %s through mappings without locks, and can lose each other's updates", strings.Join(clients, " and "), file)
	}
	summary = sentence("one file")
	if len(f.Path) == 0 {
		return summary, summary
	}
	return sentence(quote(f.Path)), summary
}

func quote(b []byte) string { return printable.Quote(string(Text(string(b)))) }
