package fuse

import (
	"maps"
	"os"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/perm"
)

// userLog is a file to which an unprivileged user has appended a line.
type userLog struct {
	*os.File
	t      *testing.T
	m      *memFS
	ino    cfs.Ino
	caches *caches
}

func newUserLog(t *testing.T, ttl time.Duration) *userLog {
	m := newMemFS()
	m.ttl = ttl
	dir, s := mounted(t, m)
	f, err := os.OpenFile(dir+"/log", os.O_WRONLY|os.O_CREATE|os.O_APPEND, 0o755)
	check(t, err)
	t.Cleanup(func() { f.Close() })
	a, err := m.Lookup(t.Context(), cfs.RootIno, "log")
	check(t, err)
	l := &userLog{f, t, m, a.Ino, s.fs.caches}
	l.appendLine()
	return l
}

func (l *userLog) appendLine() {
	check(l.t, asUserInTest(1234, func() error {
		_, err := l.WriteString("line\n")
		return err
	}))
}

// grantElsewhere adds set-user-ID and a capability without notifying the mount.
func (l *userLog) grantElsewhere() {
	l.m.mu.Lock()
	defer l.m.mu.Unlock()
	n := l.m.nodes[l.ino]
	n.attr.Mode |= cfs.ModeSetuid
	n.xattrs[perm.CapabilityXattr] = vfsCap
	n.changed(false)
}

func TestAppendIsOneClientCall(t *testing.T) {
	const lines = 20
	l := newUserLog(t, time.Hour)
	l.m.mu.Lock()
	clear(l.m.calls)
	l.m.mu.Unlock()
	for range lines {
		l.appendLine()
	}
	l.m.mu.Lock()
	defer l.m.mu.Unlock()
	if want := map[string]int{"write": lines}; !maps.Equal(l.m.calls, want) {
		t.Errorf("got calls %v, want %v", l.m.calls, want)
	}
}

func TestWriteClearsPrivilegesAddedAfterEarlierWrite(t *testing.T) {
	for _, tc := range []struct {
		name  string
		ttl   time.Duration
		grant func(*userLog)
	}{
		{"chmod", time.Hour, func(l *userLog) { check(l.t, unix.Chmod(l.Name(), 0o4755)) }},
		{"chmod and a write by root", time.Hour, func(l *userLog) {
			check(l.t, unix.Chmod(l.Name(), 0o4755))
			_, err := l.WriteString("keeps the bit\n")
			check(l.t, err)
		}},
		{"setxattr", time.Hour, func(l *userLog) { check(l.t, unix.Setxattr(l.Name(), perm.CapabilityXattr, vfsCap, 0)) }},
		{"recall", time.Hour, func(l *userLog) { l.grantElsewhere(); l.caches.ForgetInode(l.ino) }},
		{"new epoch", time.Hour, func(l *userLog) { l.grantElsewhere(); l.caches.ForgetAll() }},
		{"pause", time.Hour, func(l *userLog) { l.caches.pause(); l.grantElsewhere() }},
		{"expired lease", time.Nanosecond, (*userLog).grantElsewhere},
		{"no lease", 0, (*userLog).grantElsewhere},
	} {
		t.Run(tc.name, func(t *testing.T) {
			l := newUserLog(t, tc.ttl)
			tc.grant(l)
			l.appendLine()
			l.m.mu.Lock()
			defer l.m.mu.Unlock()
			if n := l.m.nodes[l.ino]; perm.HasSetID(n.attr.Mode) || len(n.xattrs) > 0 {
				t.Errorf("the write left mode %o and attributes %q", n.attr.Mode, n.xattrs)
			}
		})
	}
}
