package mountkeep

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"time"
)

const (
	// UnknownPath stands for losses that may be anywhere in a mount.
	UnknownPath = "(unknown)"
	// maxLossBytes bounds the list of a mount's losses.
	maxLossBytes = 1 << 20
	// lossFormat is a line of that list: the Unix time of the recovery in nanoseconds, and a path.
	lossFormat = "%d %q\n"
)

func lossPath(dev string) string { return filepath.Join(Dir(dev), "crashed") }

// RecordLosses notes that a mount has just lost changes or locks with its daemon. The paths start
// at the mount's root. One that does not start with a slash may be anywhere.
func RecordLosses(dev string, paths []string) error { return appendLosses(lossPath(dev), paths) }

func appendLosses(file string, paths []string) error {
	now := time.Now().UnixNano()
	var list []byte
	for _, l := range readLosses(file) {
		list = fmt.Appendf(list, lossFormat, l.atNS, l.path)
	}
	for _, path := range paths {
		list = fmt.Appendf(list, lossFormat, now, path)
	}
	if len(list) > maxLossBytes {
		list = fmt.Appendf(nil, lossFormat, now, UnknownPath)
	}
	if err := os.WriteFile(file+".new", list, 0o600); err != nil {
		return err
	}
	return os.Rename(file+".new", file)
}

// Losses returns the paths that a mount has lost since a time, and that may be dir or below it.
func Losses(dev, dir string, since time.Time) []string { return findLosses(lossPath(dev), dir, since) }

func findLosses(file, dir string, since time.Time) (paths []string) {
	for _, l := range readLosses(file) {
		below := strings.HasPrefix(l.path+"/", strings.TrimSuffix(dir, "/")+"/")
		if l.atNS > since.UnixNano() && (below || !strings.HasPrefix(l.path, "/")) {
			paths = append(paths, l.path)
		}
	}
	return paths
}

type loss struct {
	atNS int64
	path string
}

// readLosses reads a list. If it is empty, as release 0.3.0 leaves it, or invalid, it stands for an
// unknown path at the time of the file.
func readLosses(file string) (losses []loss) {
	info, err := os.Stat(file)
	if err != nil {
		return nil
	}
	unknown := []loss{{info.ModTime().UnixNano(), UnknownPath}}
	if info.Size() > maxLossBytes {
		return unknown
	}
	list, _ := os.ReadFile(file)
	for line := range bytes.Lines(list) {
		var l loss
		if _, err := fmt.Sscanf(string(line), lossFormat, &l.atNS, &l.path); err != nil {
			return unknown
		}
		losses = append(losses, l)
	}
	if len(losses) == 0 {
		return unknown
	}
	return losses
}
