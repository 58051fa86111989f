package perf

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"github.com/claudefs/claudefs/cfs"
)

const (
	// votersID is the cluster's id.
	votersID = "cfs-perf"
	voters   = 3
	// voterDeviceBytes is the size of each device, a sparse file.
	voterDeviceBytes = 256 << 20
	// stopTimeout bounds the clean end of a server.
	stopTimeout = 30 * time.Second
	startPoll   = 2 * time.Millisecond
)

// voterSet is a cluster of three servers that are children of this process, so
// that their processor time and memory can be had, and they can be killed.
type voterSet struct {
	cfs   string
	dir   string
	tls   bool // they have certificates
	addrs []string
	// metrics are where the servers say what they have done.
	metrics []string
	devices [voters][]string // paths
	nodes   [voters]*voter
}

// voter is a running server.
type voter struct {
	cmd   *exec.Cmd
	said  *bytes.Buffer
	ended chan struct{} // closed when it has been waited for
}

// newVoters creates dir and the files of a cluster with the given number of devices per server.
func newVoters(program, dir string, devices int) (*voterSet, error) {
	v := &voterSet{cfs: program, dir: dir}
	for i := range voters {
		addr, err := freeAddr()
		metrics, merr := freeAddr()
		if err = errors.Join(err, merr); err == nil {
			v.addrs, v.metrics = append(v.addrs, addr), append(v.metrics, metrics)
			err = os.MkdirAll(v.nodeDir(i), 0o700)
		}
		for d := 0; d < devices && err == nil; d++ {
			path := filepath.Join(v.nodeDir(i), "device-"+strconv.Itoa(d))
			v.devices[i] = append(v.devices[i], path)
			if err = os.WriteFile(path, nil, 0o600); err == nil {
				err = os.Truncate(path, voterDeviceBytes)
			}
		}
		if err != nil {
			return nil, cfs.E("make a cluster in "+dir, cfs.KindOf(err), err)
		}
	}
	return v, nil
}

// freeAddr is an address that nobody listens on now.
func freeAddr() (string, error) {
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		return "", err
	}
	return ln.Addr().String(), ln.Close()
}

func (v *voterSet) nodeDir(i int) string { return filepath.Join(v.dir, "node-"+strconv.Itoa(i+1)) }

// raftDir is where server i keeps its replica.
func (v *voterSet) raftDir(i int) string { return filepath.Join(v.nodeDir(i), "data", "raft") }

// askAddr is where this process, which has no certificate, asks server i.
func (v *voterSet) askAddr(i int) string {
	if v.tls {
		return "unix:" + filepath.Join(v.nodeDir(i), "data", "node.sock")
	}
	return v.addrs[i]
}

// identityDir is where server i keeps its certificate; "" if it has none.
func (v *voterSet) identityDir(i int) string {
	if v.tls {
		return filepath.Join(v.nodeDir(i), "data", "identity")
	}
	return ""
}

// start starts server i.
func (v *voterSet) start(i int) error {
	args := []string{"server", "--cluster-id", votersID, "--node-id", strconv.Itoa(i + 1), "--listen", v.addrs[i],
		"--data-dir", filepath.Join(v.nodeDir(i), "data"), "--device", strings.Join(v.devices[i], ","), "--seed-nodes", strings.Join(v.addrs, ","),
		"--scrub-rate", "0", "--restripe-rate", "0", "--log-level", "warn", "--metrics", v.metrics[i]}
	if !v.tls {
		args = append(args, "--tls", "off")
	}
	cmd := exec.Command(v.cfs, args...)
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true, Pdeathsig: syscall.SIGKILL}
	n := &voter{cmd: cmd, said: &bytes.Buffer{}, ended: make(chan struct{})}
	cmd.Stdout, cmd.Stderr = n.said, n.said
	if err := cmd.Start(); err != nil {
		if errors.Is(err, os.ErrNotExist) {
			return cfs.Errorf("start a server", cfs.NotFound, "%s is not there: build it (make build), or name another with --cfs", v.cfs)
		}
		return cfs.E("start a server", cfs.KindOf(err), err)
	}
	v.nodes[i] = n
	go func() {
		// How it ended, whoever ends it says; one that ended unasked does not answer any more.
		_ = cmd.Wait()
		close(n.ended)
	}()
	return nil
}

// startAll starts all servers and returns when one of them leads.
func (v *voterSet) startAll(ctx context.Context) error {
	for i := range v.nodes {
		if err := v.start(i); err != nil {
			return err
		}
	}
	_, err := v.leader(ctx)
	return err
}

// leader is the number of the server that leads, from 0.
func (v *voterSet) leader(ctx context.Context) (int, error) {
	const op = "look for the leader"
	for deadline := time.Now().Add(stateTimeout); ; {
		for i, n := range v.nodes {
			if n == nil {
				continue
			}
			select {
			case <-n.ended:
				return 0, cfs.Errorf(op, cfs.Unavailable, "server %d has ended: %s", i+1, strings.TrimSpace(n.said.String()))
			default:
			}
			// One that is just starting does not answer: it is asked again.
			if r, err := askStatus(ctx, v.askAddr(i)); err == nil && r.LeaderId == r.NodeId && r.LeaderId != 0 {
				return i, nil
			}
		}
		if time.Now().After(deadline) {
			return 0, cfs.Errorf(op, cfs.Timeout, "not within %s", stateTimeout)
		}
		if err := pause(ctx, startPoll); err != nil {
			return 0, err
		}
	}
}

// kill ends server i at once.
func (v *voterSet) kill(i int) error {
	n := v.nodes[i]
	v.nodes[i] = nil
	err := n.cmd.Process.Kill()
	<-n.ended
	if err != nil && !errors.Is(err, os.ErrProcessDone) {
		return cfs.E("kill server "+strconv.Itoa(i+1), cfs.KindOf(err), err)
	}
	return nil
}

// stop ends all servers that run as a person would.
func (v *voterSet) stop() error {
	for _, n := range v.nodes {
		if n != nil {
			// One that has ended by itself is no failure of the stop.
			_ = n.cmd.Process.Signal(unix.SIGTERM)
		}
	}
	var err error
	late := time.After(stopTimeout)
	for i, n := range v.nodes {
		if n == nil {
			continue
		}
		select {
		case <-n.ended:
		case <-late:
			err = errors.Join(err, cfs.Errorf("stop server "+strconv.Itoa(i+1), cfs.Timeout, "not within %s", stopTimeout))
		}
		err = errors.Join(err, v.kill(i))
	}
	return err
}

// cpu is the processor time of all servers.
func (v *voterSet) cpu() (time.Duration, error) {
	var sum time.Duration
	for _, n := range v.nodes {
		if n == nil {
			continue
		}
		t, err := processorTime(n.cmd.Process.Pid)
		if err != nil {
			return 0, err
		}
		sum += t
	}
	return sum, nil
}

// memory is the most memory that one of the servers has had, in bytes.
func (v *voterSet) memory() (int64, error) {
	most := int64(0)
	for _, n := range v.nodes {
		if n == nil {
			continue
		}
		text, err := os.ReadFile(fmt.Sprintf("/proc/%d/status", n.cmd.Process.Pid))
		if err != nil {
			return 0, cfs.E("read a server's memory", cfs.KindOf(err), err)
		}
		_, rest, _ := strings.Cut(string(text), "VmHWM:")
		var kib int64
		if _, err := fmt.Sscanf(rest, "%d kB", &kib); err != nil {
			return 0, cfs.E("read a server's memory", cfs.Corrupt, err)
		}
		most = max(most, kib<<10)
	}
	return most, nil
}
