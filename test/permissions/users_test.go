package permissions

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"testing"

	"golang.org/x/sys/unix"
)

// user is an account. Its primary group has its own ID.
type user struct {
	id    uint32
	teams []uint32
}

var (
	root   = user{}
	users  = []user{{2001, []uint32{3001}}, {2002, []uint32{3001, 3002}}, {2003, []uint32{3002}}, {2004, nil}}
	groups = []uint32{0, 2001, 2002, 3001, 3002}
)

func (u user) name() string {
	if u.id == 0 {
		return "root"
	}
	return fmt.Sprint("cfs", u.id)
}

// addAccounts makes the users known to Samba, in this mount namespace only.
func addAccounts(t *testing.T) {
	var passwd, group string
	for _, u := range users {
		passwd += fmt.Sprintf("%s:x:%d:%[2]d::/:/bin/false\n", u.name(), u.id)
		group += fmt.Sprintf("%s:x:%d:\n", u.name(), u.id)
	}
	for _, team := range []uint32{3001, 3002} {
		var members []string
		for _, u := range users {
			if slices.Contains(u.teams, team) {
				members = append(members, u.name())
			}
		}
		group += fmt.Sprintf("team%d:x:%[1]d:%s\n", team, strings.Join(members, ","))
	}
	for path, lines := range map[string]string{"/etc/passwd": passwd, "/etc/group": group} {
		old, err := os.ReadFile(path)
		must(t, err)
		extended := filepath.Join("/run", filepath.Base(path))
		must(t, os.WriteFile(extended, append([]byte(lines), old...), 0o644))
		must(t, unix.Mount(extended, path, "", unix.MS_BIND, ""))
	}
}

// run calls fn on a thread that accesses files as the user, with a umask of its own.
func (u user) run(umask int, fn func() error) error {
	done := make(chan error)
	go func() {
		runtime.LockOSThread() // The thread ends with the goroutine.
		var teams []int
		for _, id := range u.teams {
			teams = append(teams, int(id))
		}
		// Unlike those of package syscall, these calls change only this thread.
		err := errors.Join(unix.Unshare(unix.CLONE_FS), unix.Setgroups(teams), unix.Setfsgid(int(u.id)), unix.Setfsuid(int(u.id)))
		if err != nil {
			done <- fmt.Errorf("cannot act as user %d: %v", u.id, err)
			return
		}
		unix.Umask(umask)
		done <- fn()
	}()
	return <-done
}
