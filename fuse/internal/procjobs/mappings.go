package procjobs

import (
	"fmt"
	"os"
	"strconv"
	"strings"

	"github.com/prometheus/procfs"
	"golang.org/x/sys/unix"
)

// FileUse is how a process uses a file.
type FileUse struct {
	// Descriptors counts those that are open for writing.
	Descriptors int
	// Stores is set if it has a shared mapping that is writable or has dirty pages.
	Stores bool
}

// FileUses returns how a process uses the files of the mount with the device number dev
// (MAJOR:MINOR), by their inode numbers. It sends no request to that mount, which may be dead.
func FileUses(pid uint32, dev string) (map[uint64]FileUse, error) {
	p, err := procfs.NewProc(int(pid))
	if err != nil {
		return nil, err
	}
	isOnMount := func(major, minor uint32) bool { return fmt.Sprint(major, ":", minor) == dev }
	// The mappings come first. A process that unmaps and closes a file meanwhile then shows no
	// descriptor either.
	mappings, err := p.ProcMaps()
	if err != nil {
		return nil, err
	}
	uses := map[uint64]FileUse{}
	for _, m := range mappings {
		if !m.Perms.Shared || !isOnMount(unix.Major(m.Dev), unix.Minor(m.Dev)) {
			continue
		}
		// A program may have made the mapping read-only after its stores.
		if m.Perms.Write || mayHaveDirtyPages(pid, m.StartAddr) {
			uses[m.Inode] = FileUse{Stores: true}
		}
	}
	fds, err := p.FileDescriptors()
	for _, fd := range fds {
		link := procPath(pid, "fd/"+strconv.Itoa(int(fd)))
		var file unix.Statx_t
		if unix.Statx(unix.AT_FDCWD, link, unix.AT_STATX_DONT_SYNC, unix.STATX_INO, &file) != nil || !isOnMount(file.Dev_major, file.Dev_minor) {
			continue
		}
		// The link's own mode is that of the open.
		if info, err := os.Lstat(link); err == nil && info.Mode()&0o200 != 0 {
			use := uses[file.Ino]
			use.Descriptors++
			uses[file.Ino] = use
		}
	}
	return uses, err
}

// mayHaveDirtyPages reports whether /proc/PID/smaps fails to show that a mapping is clean.
func mayHaveDirtyPages(pid uint32, start uintptr) bool {
	smaps, _ := os.ReadFile(procPath(pid, "smaps")) // Without it, no count is found.
	_, rest, _ := strings.Cut("\n"+string(smaps), fmt.Sprintf("\n%08x-", start))
	own, _, _ := strings.Cut(rest, "VmFlags:")
	counts := strings.Join(strings.Fields(own), " ")
	return !strings.Contains(counts, "Shared_Dirty: 0 kB") || !strings.Contains(counts, "Private_Dirty: 0 kB")
}
