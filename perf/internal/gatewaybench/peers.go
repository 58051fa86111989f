package gatewaybench

import (
	"bytes"
	"context"
	"crypto/rand"
	"fmt"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"sync"
	"syscall"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/cluster"
	"github.com/claudefs/claudefs/internal/ctxtime"
	"github.com/claudefs/claudefs/internal/ports"
	"github.com/claudefs/claudefs/internal/verify/s3client"
)

// ganeshaConfig takes the ports of NFS and MOUNT, a state directory and the exported directory.
const ganeshaConfig = `NFS_CORE_PARAM {
	Protocols = 3; Bind_addr = 127.0.0.1; NFS_Port = %s; MNT_Port = %s;
	Enable_NLM = false; Enable_RQUOTA = false; Enable_UDP = false;
}
NFSV4 { Graceless = true; RecoveryRoot = %q; }
EXPORT {
	Export_Id = 1; Path = %[4]q; Pseudo = "/bench"; Filesystem_id = 1.1; Protocols = 3;
	Access_Type = RW; Squash = No_Root_Squash; SecType = sys; FSAL { Name = VFS; }
}
`

// ganeshaReady is the log message with which NFS-Ganesha reports its start.
const ganeshaReady = "NFS SERVER INITIALIZED"

// peerTimeout limits the start of a peer, which is another project's server on a mount.
const peerTimeout = time.Minute

// checkPeer checks that the program which a flag names exists, unless the flag is empty.
func checkPeer(flag, program string) error {
	if _, err := exec.LookPath(program); program != "" && err != nil {
		return cfs.E(flag, cfs.NotFound, err)
	}
	return nil
}

// freeAddr returns an unreserved address, because a peer's bind may conflict with a reservation.
func freeAddr() (string, error) {
	r, err := ports.Reserve()
	if err != nil {
		return "", cfs.E("find a free port", cfs.KindOf(err), err)
	}
	r.Release()
	return r.Addr, nil
}

// startPeer runs a peer until the job ends, and waits until it is ready.
func (r *jobRun) startPeer(ctx context.Context, cmd *exec.Cmd, mountPID int, ready func() bool) error {
	cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true, Pdeathsig: syscall.SIGKILL}
	if err := cmd.Start(); err != nil {
		return err
	}
	running, exited := context.WithTimeout(ctx, peerTimeout)
	var waiter sync.WaitGroup
	waiter.Go(func() {
		_ = cmd.Wait() // The log has the reason.
		exited()
	})
	r.pids = []int{cmd.Process.Pid, mountPID}
	r.cleanup(func() error {
		_ = cmd.Process.Kill() // It fails if the process has exited.
		waiter.Wait()
		return nil
	})
	for !ready() {
		if ctxtime.Sleep(running, 20*time.Millisecond) != nil {
			return cfs.Errorf("", cfs.Unavailable, "it did not become ready")
		}
	}
	return nil
}

// ganesha is the path of ganesha.nfsd.
type ganesha string

// connect runs NFS-Ganesha on a new mount that commits namespace changes, as NFS requires.
func (program ganesha) connect(ctx context.Context, r *jobRun) (_ *nfsLoad, err error) {
	var addrs, portNames [2]string
	for i := range addrs {
		if addrs[i], err = freeAddr(); err != nil {
			return nil, err
		}
		_, portNames[i], _ = net.SplitHostPort(addrs[i])
	}
	dir, err := os.MkdirTemp(r.scratch, "ganesha-")
	if err != nil {
		return nil, err
	}
	m, err := r.mount(ctx, "mnt", "--sync-names")
	if err != nil {
		return nil, err
	}
	config, log := filepath.Join(dir, "config"), filepath.Join(dir, "log")
	if err := os.WriteFile(config, fmt.Appendf(nil, ganeshaConfig, portNames[0], portNames[1], dir, m.Point), 0o600); err != nil {
		return nil, err
	}
	cmd := exec.Command(string(program), "-F", "-f", config, "-L", log, "-p", filepath.Join(dir, "pid"))
	err = r.startPeer(ctx, cmd, m.Process.PID, func() bool {
		text, _ := os.ReadFile(log) // It may not exist yet.
		return bytes.Contains(text, []byte(ganeshaReady))
	})
	if err != nil {
		return nil, cfs.Errorf("start NFS-Ganesha", cfs.KindOf(err), "%w; it needs its VFS module and a running rpcbind; its log ends with:\n%s", err, cluster.Tail(log, 4))
	}
	return dialNFS(ctx, r, addrs[0], addrs[1], m.Point)
}

// versitygw is the path of that program.
type versitygw string

// connect runs versitygw on a new mount with default settings, so its PUT is not durable.
func (program versitygw) connect(ctx context.Context, r *jobRun) (*s3Load, error) {
	addr, err := freeAddr()
	if err != nil {
		return nil, err
	}
	m, err := r.mount(ctx, "mnt")
	if err != nil {
		return nil, err
	}
	log, err := os.Create(filepath.Join(r.scratch, "versitygw.log"))
	if err != nil {
		return nil, err
	}
	defer log.Close()
	id, secret := rand.Text(), rand.Text()
	cmd := exec.Command(string(program), "--port", addr, "--keep-alive", "--quiet", "posix", m.Point)
	cmd.Env, cmd.Stdout, cmd.Stderr = []string{"ROOT_ACCESS_KEY=" + id, "ROOT_SECRET_KEY=" + secret}, log, log
	l := newS3Load(r, addr, id, secret)
	err = r.startPeer(ctx, cmd, m.Process.PID, func() bool {
		_, err := l.c.Do(ctx, s3client.Request{Method: http.MethodGet, Path: "/"})
		return err == nil
	})
	if err != nil {
		return nil, cfs.Errorf("start versitygw", cfs.KindOf(err), "%w; its log ends with:\n%s", err, cluster.Tail(log.Name(), 4))
	}
	return l, nil
}
