package hostwatch

import (
	"path/filepath"
	"strings"

	"github.com/claudefs/claudefs/internal/hostfs"
	"github.com/claudefs/claudefs/internal/mountinfo"
)

// volatileStorage describes the storage of a directory if that is in memory. It returns "" if the
// storage is durable or unknown.
func volatileStorage(dir string) string {
	if hostfs.Mounted(dir) != nil {
		return ""
	}
	m := mountOf(dir)
	if m.Type == "overlay" { // the usual root of a machine that boots from the network
		for option := range strings.SplitSeq(m.SuperOptions, ",") {
			if upper, ok := strings.CutPrefix(option, "upperdir="); ok {
				m = mountOf(upper)
			}
		}
	}
	switch {
	case m.Type == "tmpfs", m.Type == "ramfs", m.Type == "rootfs":
		return m.Type
	case strings.HasPrefix(m.Source, "/dev/zram"), strings.HasPrefix(m.Source, "/dev/ram"):
		return m.Source
	}
	return ""
}

// mountOf returns the mount that holds a path, or the zero value.
func mountOf(path string) (m mountinfo.Mount) {
	path, err := filepath.Abs(path)
	if err == nil {
		path, err = filepath.EvalSymlinks(path)
	}
	if err == nil {
		m, _, _, _ = mountinfo.Containing(path) // Without /proc, the storage is unknown.
	}
	return m
}
