package procjobs

import (
	"cmp"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"
)

// Status is what /proc/TID/status says of a thread.
type Status struct {
	// PID is that of its process.
	PID int
	// InContainer is set if it is in a PID namespace below that of the daemon.
	InContainer bool

	name            string
	parent, session uint32
	uids            [4]uint32 // real, effective, saved, and for file systems
}

// StatusOf reads the status of a thread. Unlike /proc/TID/stat, that file is readable while the
// thread waits for the mount in exec(2).
func StatusOf(tid uint32) (Status, error) {
	text, err := readProc(tid, "status")
	return parseStatus(string(text)), err
}

func parseStatus(text string) (s Status) {
	number := func(fields string) (n uint32, rest string) {
		first, rest, _ := strings.Cut(fields, "\t")
		parsed, _ := strconv.ParseUint(first, 10, 32)
		return uint32(parsed), rest
	}
	for line := range strings.Lines(text) {
		switch key, value, _ := strings.Cut(strings.TrimSuffix(line, "\n"), ":\t"); key {
		case "Name":
			s.name = value
		case "Tgid":
			pid, _ := number(value)
			s.PID = int(pid)
		case "PPid":
			s.parent, _ = number(value)
		case "Uid":
			for i := range s.uids {
				s.uids[i], value = number(value)
			}
		case "NSsid": // It has an ID for each namespace, from that of /proc down.
			s.session, value = number(value)
			s.InContainer = value != ""
			return s
		}
	}
	return s
}

// UID returns the ID of the user that owns the process: the user that started a set-user-ID
// program, or the user on whose behalf a root server is acting.
func (s Status) UID() uint32 { return cmp.Or(s.uids[0], s.uids[3]) }

func procPath(tid uint32, name string) string {
	return "/proc/" + strconv.FormatUint(uint64(tid), 10) + "/" + name
}

// readProc reads a file that the kernel generates in one piece. Each new thread needs several,
// so it avoids package os, which makes three times the system calls.
func readProc(tid uint32, name string) (text []byte, err error) {
	fd, err := unix.Open(procPath(tid, name), unix.O_RDONLY|unix.O_CLOEXEC, 0)
	if err != nil {
		return nil, err
	}
	defer unix.Close(fd)
	var buf [2048]byte
	for n := len(buf); n == len(buf); text = append(text, buf[:n]...) {
		if n, err = unix.Read(fd, buf[:]); err != nil {
			return nil, err
		}
	}
	return text, nil
}
