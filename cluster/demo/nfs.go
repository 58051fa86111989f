package demo

import (
	"bytes"
	"context"
	"crypto/sha256"
	"net"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/cluster"
	"github.com/claudefs/claudefs/internal/units"
	"github.com/claudefs/claudefs/internal/verify/nfsclient"
)

// nfsName is the name of the demo's gateway.
const nfsName = "nfs"

// startNFS starts a gateway that exports the whole file system to this machine. The export is
// insecure, because the demo and its user-space clients must work without root.
func startNFS(ctx context.Context, c *cluster.Cluster) (*cluster.NFSGateway, error) {
	return c.StartNFS(ctx, nfsName, "", "--export", "/(no_root_squash,insecure)")
}

// nfsPort returns the port of the demo's gateway, or "" if it is not running.
func nfsPort(c *cluster.Cluster) string {
	g := c.NFSGateway(nfsName)
	if g == nil || !g.Alive() {
		return ""
	}
	_, port, _ := net.SplitHostPort(g.Addr)
	return port
}

// readOverNFS reads the large file, which was written through the mount, from a gateway. It uses a
// user-space client, because the kernel may have no NFS support.
func (d *demo) readOverNFS(ctx context.Context) error {
	const op = "read " + bigName + " over NFS"
	g, err := startNFS(ctx, d.cl)
	if err != nil {
		return err
	}
	defer g.Stop()
	sum, size, err := nfsSum(ctx, g.Addr, bigName)
	if err != nil {
		return cfs.E(op, cfs.KindOf(err), err)
	}
	if !bytes.Equal(sum, d.bigSum[:]) {
		return cfs.Errorf(op, cfs.Corrupt, "%d bytes with SHA-256 %x, want %x", size, sum, d.bigSum)
	}
	d.out.result("%s over NFSv3 from a gateway at %s, SHA-256 %x matches", units.Format(size), g.Addr, sum[:8])
	return nil
}

// nfsSum returns the SHA-256 and the size of a file in the root directory.
func nfsSum(ctx context.Context, addr, name string) (sum []byte, size int64, err error) {
	c, err := nfsclient.Dial(ctx, addr)
	if err != nil {
		return nil, 0, err
	}
	defer c.Close()
	root, err := c.Mount(ctx, "/")
	if err != nil {
		return nil, 0, err
	}
	file, _, err := c.Lookup(ctx, root, name)
	hash, buf := sha256.New(), make([]byte, 1<<20)
	for n, eof := 0, false; err == nil && !eof; size += int64(n) {
		n, eof, err = c.Read(ctx, file, buf, uint64(size))
		hash.Write(buf[:n])
	}
	return hash.Sum(nil), size, err
}
