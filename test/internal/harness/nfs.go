package harness

import (
	"bytes"
	"testing"

	"github.com/claudefs/claudefs/cluster"
	"github.com/claudefs/claudefs/internal/verify/nfsclient"
	"github.com/claudefs/claudefs/internal/verify/posixcheck"
)

// ExportAll makes a gateway export the whole file system, also to user-space clients.
const ExportAll = "--export=/(no_root_squash,insecure)"

// StartNFS starts a gateway whose log is printed if the test fails.
func StartNFS(t *testing.T, c *cluster.Cluster, name, addr string, args ...string) *cluster.NFSGateway {
	t.Helper()
	g, err := c.StartNFS(t.Context(), name, addr, args...)
	must(t, err)
	t.Cleanup(func() {
		if t.Failed() {
			t.Logf("gateway %s:\n%s", name, cluster.Tail(g.LogPath(), 15))
		}
	})
	return g
}

// NFSClient is a connection of the user-space client. Its methods fail the test on an error.
type NFSClient struct {
	*nfsclient.Client
	T    *testing.T
	Root nfsclient.Handle
}

// DialNFS connects to a gateway and mounts an export.
func DialNFS(t *testing.T, addr, export string) *NFSClient {
	t.Helper()
	c, err := nfsclient.Dial(t.Context(), addr)
	must(t, err)
	t.Cleanup(func() { c.Close() })
	root, err := c.Mount(t.Context(), export)
	must(t, err)
	return &NFSClient{c, t, root}
}

// MustCreate creates a file.
func (u *NFSClient) MustCreate(dir nfsclient.Handle, name string) nfsclient.Handle {
	u.T.Helper()
	file, err := u.Create(u.T.Context(), dir, name, nfsclient.Mode(0o644), true)
	must(u.T, err)
	return file.Handle
}

// MustWrite sends an UNSTABLE write and returns the verifier.
func (u *NFSClient) MustWrite(file nfsclient.Handle, data []byte) uint64 {
	u.T.Helper()
	res, err := u.Write(u.T.Context(), file, data, 0, nfsclient.Unstable)
	must(u.T, err)
	return res.Verifier
}

// MustCommit sends COMMIT and returns the verifier.
func (u *NFSClient) MustCommit(file nfsclient.Handle) uint64 {
	u.T.Helper()
	verifier, err := u.Commit(u.T.Context(), file)
	must(u.T, err)
	return verifier
}

// WantContent compares a file's size and content, as a client sees them after open.
func (u *NFSClient) WantContent(what string, file nfsclient.Handle, want []byte) {
	u.T.Helper()
	attr, err := u.GetAttr(u.T.Context(), file)
	must(u.T, err)
	got := make([]byte, len(want)+1)
	n, eof, err := u.Read(u.T.Context(), file, got, 0)
	if err != nil || !eof || attr.Size != uint64(len(want)) || !bytes.Equal(got[:n], want) {
		u.T.Errorf("%s: size %d, read %d bytes (eof %v, %v) that differ at %d; want %d",
			what, attr.Size, n, eof, err, posixcheck.FirstDifference(got[:n], want), len(want))
	}
}
