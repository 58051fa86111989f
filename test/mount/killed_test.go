package mount

import (
	"bufio"
	"bytes"
	"fmt"
	"io"
	"os"
	"os/exec"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/claudefs/claudefs/cluster"
	"github.com/claudefs/claudefs/internal/verify/posixcheck"
	"github.com/claudefs/claudefs/test/internal/harness"
)

const (
	// victimEnv makes the test binary a process that uses a file until it is killed.
	victimEnv   = "CLAUDEFS_TEST_VICTIM"
	victimBytes = 1 << 20
)

// runVictim prints a line once the file is open. A job that maps the file has filled it with ones
// by then. The others repeat direct I/O.
func runVictim(job, path string) error {
	flags := unix.O_RDWR
	if !strings.HasPrefix(job, "map") {
		flags |= unix.O_DIRECT | unix.O_DSYNC // Buffered writes would leave no room for mapped pages.
	}
	fd, err := unix.Open(path, flags, 0)
	if err != nil {
		return err
	}
	buf := bytes.Repeat([]byte{1}, victimBytes)
	if flags&unix.O_DIRECT == 0 {
		mapped, err := unix.Mmap(fd, 0, victimBytes, unix.PROT_READ|unix.PROT_WRITE, unix.MAP_SHARED)
		if err != nil {
			return err
		}
		copy(mapped, buf)
	}
	fmt.Println("ready")
	for err == nil {
		switch job {
		case "read":
			_, err = unix.Pread(fd, buf, 0)
		case "write":
			_, err = unix.Pwrite(fd, buf, 0)
		default:
			_, err = io.ReadFull(os.Stdin, buf)
		}
	}
	return err
}

func startVictim(t *testing.T, job, path string) *os.Process {
	cmd := exec.Command(os.Args[0], path)
	cmd.Env, cmd.Stderr = append(os.Environ(), victimEnv+"="+job), os.Stderr
	in, err := cmd.StdinPipe()
	must(t, err)
	out, err := cmd.StdoutPipe()
	must(t, err)
	must(t, cmd.Start())
	t.Cleanup(func() { _, _ = cmd.Process.Kill(), in.Close() }) // It has usually exited.
	_, err = bufio.NewReader(out).ReadString('\n')
	must(t, err)
	return cmd.Process
}

func TestKilledProcessesExitDuringAnOutage(t *testing.T) {
	for transport, args := range harness.Transports {
		t.Run(transport, func(t *testing.T) {
			c := harness.Start(t, func(s *cluster.Spec) { s.Nodes, s.Devices = 1, 1 })
			other, m := harness.Mount(t, c, "other"), harness.Mount(t, c, "m", append(args, "--read-memory=0")...)
			victims := map[string]*os.Process{}
			for _, job := range []string{"map", "map-shared", "read", "write"} {
				must(t, posixcheck.WriteFile(other.Point+"/"+job, posixcheck.Content(1, victimBytes)))
				if job == "map-shared" {
					posixcheck.Open(t, other.Point+"/"+job, os.O_WRONLY, 0)
				}
				victims[job] = startVictim(t, job, m.Point+"/"+job)
			}
			must(t, c.Pause(1))
			defer func() { must(t, c.Resume(1)) }()
			time.Sleep(2 * time.Second) // The mount's leases expire, and with them its right to buffer.
			for job, p := range victims {
				t.Log("killing", job)
				endBy(t, p, unix.SIGKILL)
			}
			must(t, c.Resume(1))
			for _, name := range []string{"/map", "/map-shared"} {
				must(t, posixcheck.Open(t, m.Point+name, os.O_RDONLY, 0).Sync())
				posixcheck.SameBytes(t, "the stores", other.Point+name, bytes.Repeat([]byte{1}, victimBytes))
			}
		})
	}
}
