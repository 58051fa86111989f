package harness

import (
	"os"
	"path/filepath"

	"golang.org/x/sys/unix"

	"github.com/claudefs/claudefs/cluster"
	"github.com/claudefs/claudefs/internal/verify/posixcheck"
)

// SharedDir is a directory that two mounts use. It has the files f and g, a symbolic link l to f,
// and an empty directory d.
type SharedDir struct{ Name string }

// Path returns the path of an entry on a mount.
func (s SharedDir) Path(m *cluster.Mount, name string) string {
	return filepath.Join(m.Point, s.Name, name)
}

// Create creates the directory through one mount. If other is not nil, it reads everything, so that
// no mount keeps an exclusive lease.
func (s SharedDir) Create(by, other *cluster.Mount) error {
	if err := os.Mkdir(s.Path(by, ""), 0o755); err != nil {
		return err
	}
	for i, name := range []string{"f", "g"} {
		if err := os.WriteFile(s.Path(by, name), posixcheck.Content(uint64(i), PageBytes), 0o644); err != nil {
			return err
		}
		if err := unix.Setxattr(s.Path(by, name), "user.kept", []byte("before"), 0); err != nil {
			return err
		}
	}
	if err := os.Symlink("f", s.Path(by, "l")); err != nil {
		return err
	}
	if err := os.Mkdir(s.Path(by, "d"), 0o755); err != nil || other == nil {
		return err
	}
	for _, name := range []string{"f", "g"} {
		if _, err := os.ReadFile(s.Path(other, name)); err != nil {
			return err
		}
	}
	for _, name := range []string{"", "d"} {
		if _, err := os.ReadDir(s.Path(other, name)); err != nil {
			return err
		}
	}
	return nil
}
