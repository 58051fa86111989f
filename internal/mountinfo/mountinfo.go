package mountinfo

import (
	"bytes"
	"fmt"
	"io"
	"os"
	"slices"
	"strings"

	"github.com/moby/sys/mountinfo"
)

// Mount is an entry of the mount table. Paths are unescaped.
type Mount struct {
	ID           int
	Dev          string // st_dev, as MAJOR:MINOR
	Point        string
	Type         string
	Source       string
	SuperOptions string // comma-separated
	Root         string // the mounted directory of the file system; "/" except for a bind mount
	ReadOnly     bool   // this mount is, whatever the file system's other mounts are
	Suid         bool   // it obeys set-ID bits and file capabilities
	Devices      bool   // it lets device nodes be opened
}

// IsFUSE reports whether a FUSE daemon serves the mount.
func (m Mount) IsFUSE() bool { return m.Type == "fuse" || strings.HasPrefix(m.Type, "fuse.") }

// IsClaudeFS reports whether m is a ClaudeFS mount.
func (m Mount) IsClaudeFS() bool { return m.Type == "fuse.cfs" }

// Read returns all mounts. A later entry covers an earlier one with the same mount point.
func Read() ([]Mount, error) {
	text, err := os.ReadFile("/proc/self/mountinfo")
	if err != nil {
		return nil, err
	}
	return parse(text), nil
}

// Parse is like Read for the mount table of another process.
func Parse(r io.Reader) ([]Mount, error) {
	text, err := io.ReadAll(r)
	if err != nil {
		return nil, err
	}
	return parse(text), nil
}

// At returns the topmost mount at an absolute path without symbolic links, if there is one.
func At(point string) (m Mount, found bool, err error) {
	mounts, err := Read()
	for _, m := range slices.Backward(mounts) {
		if m.Point == point {
			return m, true, nil
		}
	}
	return Mount{}, false, err
}

// Containing returns the mount with the longest mount point that holds an absolute path without
// symbolic links, and the rest of the path.
func Containing(path string) (best Mount, rest string, found bool, err error) {
	mounts, err := Read()
	for _, m := range mounts {
		if below, ok := strings.CutPrefix(path+"/", strings.TrimSuffix(m.Point, "/")+"/"); ok && len(m.Point) >= len(best.Point) {
			best, rest, found = m, strings.TrimSuffix(below, "/"), true
		}
	}
	return best, rest, found, err
}

func parse(text []byte) []Mount {
	var mounts []Mount
	for line := range bytes.Lines(text) {
		// The library stops at the first malformed line, so it gets one line at a time.
		infos, err := mountinfo.GetMountsFromReader(bytes.NewReader(line), nil)
		if err != nil {
			continue
		}
		for _, in := range infos {
			options := strings.Split(in.Options, ",")
			mounts = append(mounts, Mount{
				ID: in.ID, Dev: fmt.Sprintf("%d:%d", in.Major, in.Minor), Point: in.Mountpoint,
				Type: in.FSType, Source: in.Source, SuperOptions: in.VFSOptions, Root: in.Root,
				ReadOnly: slices.Contains(options, "ro"),
				Suid:     !slices.Contains(options, "nosuid"), Devices: !slices.Contains(options, "nodev"),
			})
		}
	}
	return mounts
}
