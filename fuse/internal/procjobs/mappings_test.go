package procjobs

import (
	"fmt"
	"os"
	"testing"

	"golang.org/x/sys/unix"
)

func TestFileUses(t *testing.T) {
	if own, err := os.Readlink("/proc/self"); err != nil || own != fmt.Sprint(os.Getpid()) {
		t.Skip("/proc does not show this process")
	}
	// Unlike on some local file systems, stat and /proc/PID/maps agree on the device of a memfd.
	fd, err := unix.MemfdCreate("mapped", unix.MFD_CLOEXEC)
	check(t, err)
	defer unix.Close(fd)
	var st unix.Stat_t
	check(t, unix.Ftruncate(fd, 4096))
	check(t, unix.Fstat(fd, &st))
	want := func(when string, stores bool) {
		t.Helper()
		uses, err := FileUses(uint32(os.Getpid()), fmt.Sprint(unix.Major(st.Dev), ":", unix.Minor(st.Dev)))
		if got := uses[st.Ino]; err != nil || got != (FileUse{1, stores}) {
			t.Errorf("%s: got %+v, %v", when, got, err)
		}
	}
	want("without a mapping", false)
	page, err := unix.Mmap(fd, 0, 4096, unix.PROT_READ, unix.MAP_SHARED)
	check(t, err)
	defer func() { check(t, unix.Munmap(page)) }()
	want("with a read-only one", false)
	check(t, unix.Mprotect(page, unix.PROT_READ|unix.PROT_WRITE))
	want("with a writable one", true)
	page[0] = 1
	check(t, unix.Mprotect(page, unix.PROT_READ))
	want("with one that is read-only after a store", true)
}
