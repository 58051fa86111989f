package mount

import (
	"bytes"
	"io"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/claudefs/claudefs/cluster"
	"github.com/claudefs/claudefs/internal/scrape"
	"github.com/claudefs/claudefs/internal/verify/posixcheck"
	"github.com/claudefs/claudefs/test/internal/harness"
)

const (
	logRecords  = 150
	recordBytes = 100
	logBytes    = logRecords * recordBytes
)

var logRecord = bytes.Repeat([]byte{'x'}, recordBytes)

func TestSizeOfSharedFile(t *testing.T) {
	if harness.InChild(t) {
		return
	}
	c := harness.Start(t, func(s *cluster.Spec) { s.Nodes, s.Devices = 1, 1 })
	other := harness.Mount(t, c, "other")
	for name, args := range harness.Transports {
		t.Run(name, func(t *testing.T) {
			m := harness.Mount(t, c, name, args...)
			t.Run("unshared", func(t *testing.T) { checkUnsharedSize(t, m, name+"-unshared") })
			t.Run("followers", func(t *testing.T) { checkFollowers(t, m, other, name+"-followed") })
			t.Run("locks", func(t *testing.T) { checkSizeUnderLock(t, m, other, name+"-locked") })
			wantQuietLog(t, m)
		})
	}
}

// sizeNotifications returns how often a mount has raised the kernel's size of a file.
func sizeNotifications(t *testing.T, m *cluster.Mount) int {
	samples, err := scrape.Read(t.Context(), m.Metrics, "")
	must(t, err)
	for _, s := range samples {
		if s.Name == "claudefs_fuse_notifications_total" && strings.Contains(s.Labels, `"size"`) {
			return int(s.Value)
		}
	}
	t.Fatal("the metric is missing")
	return 0
}

func checkUnsharedSize(t *testing.T, m *cluster.Mount, name string) {
	before := sizeNotifications(t, m)
	for _, flags := range []int{os.O_CREATE, 0, os.O_APPEND} {
		f := posixcheck.Open(t, m.Point+"/"+name, os.O_RDWR|flags, 0o644)
		must(t, unix.Flock(int(f.Fd()), unix.LOCK_EX))
		wantRequests(t, "seek and write", m, 0, requests{"getattr": 1, "getxattr": 1, "write": 2}, func(int) error {
			if _, err := f.Seek(0, io.SeekEnd); err != nil {
				return err
			}
			_, err := f.Write(logRecord)
			return err
		})
		must(t, f.Close())
	}
	if n := sizeNotifications(t, m) - before; n != 0 {
		t.Errorf("%d notifications for a file that is not shared, want none", n)
	}
}

// checkFollowers appends on one mount while several threads on another ask for the size. The kernel
// discards the replies that a recall or another reply overtakes.
func checkFollowers(t *testing.T, m, other *cluster.Mount, name string) {
	must(t, posixcheck.WriteFile(other.Point+"/"+name, nil))
	cached := posixcheck.Open(t, m.Point+"/"+name, os.O_RDONLY, 0) // The file is not shared yet.
	writer := posixcheck.Open(t, other.Point+"/"+name, os.O_WRONLY|os.O_APPEND, 0)
	direct := posixcheck.Open(t, m.Point+"/"+name, os.O_RDONLY, 0)
	var written atomic.Int64
	var followers sync.WaitGroup
	for call, size := range map[string]func() (int64, error){
		"lseek":        func() (int64, error) { return cached.Seek(0, io.SeekEnd) },
		"direct lseek": func() (int64, error) { return direct.Seek(0, io.SeekEnd) },
		"read": func() (int64, error) {
			buf := make([]byte, logBytes)
			n, err := unix.Pread(int(cached.Fd()), buf, 0)
			return int64(bytes.Count(buf[:max(n, 0)], logRecord[:1])), err
		},
		"stat": func() (int64, error) {
			var st unix.Stat_t
			err := unix.Fstat(int(direct.Fd()), &st)
			return st.Size, err
		},
	} {
		followers.Go(func() {
			for want := int64(0); want < logBytes && !t.Failed(); {
				want = written.Load()
				if got, err := size(); err != nil || got < want {
					t.Errorf("%s saw %d bytes, want at least %d: %v", call, got, want, err)
				}
			}
		})
	}
	defer followers.Wait()
	for range logRecords {
		_, err := writer.Write(logRecord)
		must(t, err)
		written.Add(recordBytes)
	}
}

// checkSizeUnderLock makes the calls that never ask for the size, on two mounts in turn.
func checkSizeUnderLock(t *testing.T, m, other *cluster.Mount, name string) {
	const turns = 24
	var files, appenders [2]int
	for i, point := range []string{m.Point, other.Point} {
		files[i] = int(posixcheck.Open(t, point+"/"+name, os.O_RDWR|os.O_CREATE, 0o644).Fd())
		appenders[i] = int(posixcheck.Open(t, point+"/"+name, os.O_WRONLY|os.O_APPEND, 0).Fd())
	}
	var pipe [2]int
	must(t, unix.Pipe2(pipe[:], unix.O_CLOEXEC))
	defer unix.Close(pipe[0])
	defer unix.Close(pipe[1])
	for i := range turns {
		fd, appender, size := files[i%2], appenders[i%2], i*recordBytes
		must(t, unix.Flock(fd, unix.LOCK_EX))
		if i > 0 {
			got := make([]byte, logBytes)
			n, err := unix.Sendfile(pipe[1], fd, new(int64), logBytes)
			if must(t, err); n != size {
				t.Fatalf("sendfile sent %d bytes, want %d", n, size)
			}
			_, err = unix.Read(pipe[0], got)
			if must(t, err); !bytes.Equal(got[:size], bytes.Repeat(logRecord, i)) {
				t.Fatalf("sendfile sent %q", got[:size])
			}
		}
		if i%4 < 2 {
			_, err := unix.Pwritev2(fd, [][]byte{logRecord}, 0, unix.RWF_APPEND)
			must(t, err)
		} else {
			_, err := unix.Write(appender, logRecord)
			must(t, err)
			if off, err := unix.Seek(appender, 0, io.SeekCurrent); err != nil || int(off) != size+recordBytes {
				t.Fatalf("the offset after an append is %d, want %d: %v", off, size+recordBytes, err)
			}
		}
		must(t, unix.Flock(fd, unix.LOCK_UN))
	}
	if sizeNotifications(t, m) == 0 {
		t.Error("no notification was counted")
	}
}
