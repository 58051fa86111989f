package main

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"

	"golang.org/x/sys/unix"
)

// nobody is the user and group ID of a command without root.
const nobody = 65534

// scratch is a tmpfs in a private mount namespace. It holds views of the caller's directories.
type scratch struct{ dir string }

// newScratch moves the calling thread to a new mount namespace, and mounts a tmpfs on dir.
func newScratch(dir string) (scratch, error) {
	if err := unix.Unshare(unix.CLONE_NEWNS); err != nil {
		return scratch{}, fmt.Errorf("create a mount namespace: %w", err)
	}
	// Slave mounts send no changes back, but follow unmounts, so they keep no other mount alive.
	if err := mount("", "/", "", unix.MS_REC|unix.MS_SLAVE, ""); err != nil {
		return scratch{}, err
	}
	return scratch{dir}, mount("tmpfs", dir, "tmpfs", 0, "mode=755")
}

func (s scratch) path(name string) string { return filepath.Join(s.dir, name) }

// hideFUSE replaces /dev with a view that lacks /dev/fuse. Unlike a copy, the view also shows
// devices that appear later, such as loop devices.
func (s scratch) hideFUSE() error {
	if err := s.overlay("/dev", "dev"); err != nil {
		return err
	}
	view := s.path("dev")
	entries, err := os.ReadDir("/dev")
	if err != nil {
		return err
	}
	for _, e := range entries {
		switch name := e.Name(); {
		case name == "fuse":
			err = os.Remove(filepath.Join(view, name))
		case e.IsDir():
			// An overlay omits mounts such as /dev/pts and /dev/shm.
			err = mount(filepath.Join("/dev", name), filepath.Join(view, name), "", unix.MS_BIND|unix.MS_REC, "")
		}
		if err != nil {
			return err
		}
	}
	return mount(view, "/dev", "", unix.MS_BIND|unix.MS_REC, "")
}

// dropRoot makes cmd run as nobody. The working directory and Go's directories are often below
// /root, which that user cannot enter, so it gets views of them.
func (s scratch) dropRoot(cmd *exec.Cmd) error {
	out, err := exec.Command("go", "env", "-json", "GOROOT", "GOMODCACHE", "GOCACHE", "GOFLAGS").Output()
	if err != nil {
		return fmt.Errorf("go env: %w", err)
	}
	var env struct{ GOROOT, GOMODCACHE, GOCACHE, GOFLAGS string }
	if err := json.Unmarshal(out, &env); err != nil {
		return fmt.Errorf("go env: %w", err)
	}
	err = errors.Join(
		s.bindReadOnly(env.GOROOT, "goroot"), s.bindReadOnly(env.GOMODCACHE, "modules"),
		s.userOverlay(env.GOCACHE, "cache"), s.userOverlay(".", "tree"),
		os.Mkdir(s.path("home"), 0o700), os.Chown(s.path("home"), nobody, nobody))
	if err != nil {
		return err
	}
	cmd.Dir = s.path("tree")
	cmd.SysProcAttr = &syscall.SysProcAttr{Credential: &syscall.Credential{Uid: nobody, Gid: nobody}}
	cmd.Env = slices.DeleteFunc(cmd.Env, namesCallerPath)
	cmd.Env = append(cmd.Env, "USER=nobody", "LOGNAME=nobody", "HOME="+s.path("home"), "PWD="+cmd.Dir,
		"PATH="+s.path("goroot/bin")+":"+os.Getenv("PATH"),
		"GOMODCACHE="+s.path("modules"), "GOCACHE="+s.path("cache"), "GOPROXY=off",
		// The repository of a linked worktree is outside the view, and git refuses another user's.
		"GOFLAGS="+env.GOFLAGS+" -buildvcs=false")
	return nil
}

// namesCallerPath reports whether an environment entry may point to the caller's private files.
func namesCallerPath(entry string) bool {
	name, _, _ := strings.Cut(entry, "=")
	return strings.HasPrefix(name, "XDG_") ||
		slices.Contains([]string{"TMPDIR", "GOTMPDIR", "GOROOT", "GOPATH", "GOENV", "BASH_ENV"}, name)
}

// bindReadOnly mounts a read-only view of source at name.
func (s scratch) bindReadOnly(source, name string) error {
	view := s.path(name)
	if err := os.Mkdir(view, 0o755); err != nil {
		return err
	}
	if err := mount(source, view, "", unix.MS_BIND, ""); err != nil {
		return err
	}
	return mount("", view, "", unix.MS_REMOUNT|unix.MS_BIND|unix.MS_RDONLY, "")
}

// overlay mounts a copy-on-write view of source at name.
func (s scratch) overlay(source, name string) error {
	// The bind mount keeps commas and colons in source out of the mount options.
	if err := s.bindReadOnly(source, name+".lower"); err != nil {
		return err
	}
	view := s.path(name)
	for _, dir := range []string{view, view + ".upper", view + ".work"} {
		if err := os.Mkdir(dir, 0o755); err != nil {
			return err
		}
	}
	// With metacopy, changing a file's owner does not copy its data.
	options := fmt.Sprintf("lowerdir=%[1]s.lower,upperdir=%[1]s.upper,workdir=%[1]s.work,metacopy=on", view)
	return mount("overlay", view, "overlay", 0, options)
}

// userOverlay is like overlay, but the user nobody owns all files in the view.
func (s scratch) userOverlay(source, name string) error {
	if err := s.overlay(source, name); err != nil {
		return err
	}
	return filepath.WalkDir(s.path(name), func(path string, _ fs.DirEntry, err error) error {
		if err == nil {
			err = os.Lchown(path, nobody, nobody)
		}
		if errors.Is(err, fs.ErrNotExist) {
			return nil // Another go command has trimmed the cache.
		}
		return err
	})
}

func mount(source, target, fsType string, flags uintptr, options string) error {
	if err := unix.Mount(source, target, fsType, flags, options); err != nil {
		return fmt.Errorf("mount %q on %s: %w", source, target, err)
	}
	return nil
}
