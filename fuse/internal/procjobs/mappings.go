package procjobs

import (
	"fmt"
	"os"
	"strconv"

	"github.com/prometheus/procfs"
	"golang.org/x/sys/unix"
)

// FileUse is how a process uses a file.
type FileUse struct {
	// Descriptors counts those that are open for writing.
	Descriptors int
	// Stores is set if it has a shared writable mapping.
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
		if m.Perms.Shared && m.Perms.Write && isOnMount(unix.Major(m.Dev), unix.Minor(m.Dev)) {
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
