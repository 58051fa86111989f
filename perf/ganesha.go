package perf

import (
	"bytes"
	"context"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/cluster"
	"github.com/claudefs/claudefs/internal/ports"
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

// startGanesha runs NFS-Ganesha on a new mount that commits namespace changes, as NFS requires.
func (b *nfsBench) startGanesha(ctx context.Context) (s nfsServer, err error) {
	var addrs, portNames [2]string
	for i := range addrs {
		r, err := ports.Reserve()
		if err != nil {
			return s, cfs.E("find a free port", cfs.KindOf(err), err)
		}
		r.Release() // Ganesha may bind in a way that conflicts with the reservation.
		addrs[i] = r.Addr
		_, portNames[i], _ = net.SplitHostPort(r.Addr)
	}
	dir, err := os.MkdirTemp(b.scratch, "ganesha-")
	if err != nil {
		return s, err
	}
	m, err := b.cluster.Mount(ctx, "mnt", "--sync-names")
	if err != nil {
		return s, err
	}
	config, log := filepath.Join(dir, "config"), filepath.Join(dir, "log")
	if err := os.WriteFile(config, fmt.Appendf(nil, ganeshaConfig, portNames[0], portNames[1], dir, m.Point), 0o600); err != nil {
		return s, err
	}
	cmd := exec.Command(b.cfg.Ganesha, "-F", "-f", config, "-L", log, "-p", filepath.Join(dir, "pid"))
	stop, err := startPeer(ctx, cmd, m, func() bool {
		text, _ := os.ReadFile(log) // It may not exist yet.
		return bytes.Contains(text, []byte(ganeshaReady))
	})
	if err != nil {
		return s, cfs.Errorf("start NFS-Ganesha", cfs.KindOf(err), "%w; it needs its VFS module and a running rpcbind; its log ends with:\n%s", err, cluster.Tail(log, 4))
	}
	return nfsServer{addr: addrs[0], mountAddr: addrs[1], path: m.Point, pids: []int{cmd.Process.Pid, m.Process.PID}, stop: stop}, nil
}
