package cluster

import (
	"context"
	"crypto/rand"
	"os"
	"path/filepath"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/identity"
	"github.com/claudefs/claudefs/internal/ctxtime"
	"github.com/claudefs/claudefs/wire"
	"github.com/claudefs/claudefs/wire/wirepb"
)

// tokenTTL is how long the token of a mount can be used: it is at once.
const tokenTTL = 10 * time.Minute

// SocketAddr is the unix socket of a node: who is root there may do everything.
func (c *Cluster) SocketAddr(nodeID int) string {
	return "unix:" + filepath.Join(c.DataDir(nodeID), "node.sock")
}

// AdminAddr is where root on this machine administers the cluster: a node's socket where others need a certificate.
func (c *Cluster) AdminAddr(nodeID int) string {
	if c.st.TLS {
		return c.SocketAddr(nodeID)
	}
	return c.Addrs()[nodeID-1]
}

// askAddr is where this process, which has no certificate, asks a node.
func (c *Cluster) askAddr(n *node) string {
	if c.st.TLS {
		return c.SocketAddr(n.ID)
	}
	return n.Advertise
}

// secretFile returns the path of the bootstrap secret. It is named like ownKeyFile.
func (c *Cluster) secretFile() string {
	return filepath.Join(c.spec.Dir, "generated-"+filepath.Base(c.st.ClusterID)+".secret")
}

// createSecret writes the bootstrap secret of a cluster with TLS. The servers read it from a file,
// because every local user can read their command lines.
func (c *Cluster) createSecret() error {
	if !c.st.TLS {
		return nil
	}
	path := c.secretFile()
	if err := os.WriteFile(path, []byte(rand.Text()+"\n"), 0o600); err != nil {
		return cfs.E("create "+path, cfs.KindOf(err), err)
	}
	c.st.HasSecret = true
	return nil
}

// giveAuthority gives node 1 the authority that the cluster is to have.
func (c *Cluster) giveAuthority() error {
	if c.spec.Authority == "" {
		return nil
	}
	dir := c.nodeIdentityDir(1)
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return cfs.E("create "+dir, cfs.KindOf(err), err)
	}
	for _, name := range []string{"ca.pem", "ca-key.pem"} {
		from := filepath.Join(c.spec.Authority, name)
		raw, err := os.ReadFile(from)
		if err == nil {
			err = os.WriteFile(filepath.Join(dir, name), raw, 0o600)
		}
		if err != nil {
			return cfs.E("copy "+from, cfs.KindOf(err), err)
		}
	}
	return nil
}

// Token creates a token. It waits for a leader, and for a new cluster to record its CA, which may
// happen after the cluster has become usable.
func (c *Cluster) Token(ctx context.Context, role cfs.Role, ttl time.Duration) (string, error) {
	ctx, cancel := context.WithTimeout(ctx, c.spec.StartTimeout)
	defer cancel()
	for {
		token, err := c.tokenFromAny(ctx, role, ttl)
		kind := cfs.KindOf(err)
		mayPass := kind == cfs.Unavailable || kind == cfs.NotLeader || kind == cfs.Timeout
		if err == nil || !mayPass || ctxtime.Sleep(ctx, usablePoll) != nil {
			return token, err
		}
	}
}

// tokenFromAny asks each running node once.
func (c *Cluster) tokenFromAny(ctx context.Context, role cfs.Role, ttl time.Duration) (string, error) {
	const op = "create a token"
	last := cfs.Errorf(op, cfs.Unavailable, "no node is running")
	for _, n := range c.st.Nodes {
		if !n.Process.alive() {
			continue
		}
		token, err := c.tokenFrom(ctx, n, role, ttl)
		if err == nil {
			return token, nil
		}
		last = cfs.E(op, cfs.KindOf(err), err)
	}
	return "", last
}

func (c *Cluster) tokenFrom(ctx context.Context, n *node, role cfs.Role, ttl time.Duration) (string, error) {
	ctx, cancel := context.WithTimeout(ctx, statusTimeout)
	defer cancel()
	conn, err := wire.Dial(ctx, c.askAddr(n), wire.DialConfig{Hello: wire.Identity{ClusterID: c.st.ClusterID, Name: "launcher", Admin: true}})
	if err != nil {
		return "", err
	}
	defer conn.Close()
	reply := new(wirepb.AdminReply)
	_, err = conn.Call(ctx, wire.OpAdmin, &wirepb.Admin{Verb: uint32(wire.VerbTokenCreate), Role: uint32(role), TtlMs: uint64(ttl.Milliseconds())}, nil, reply, nil)
	return reply.Token, err
}

// Enrol stores a new certificate with the given role in dir. The cluster must use TLS.
func (c *Cluster) Enrol(ctx context.Context, role cfs.Role, dir string) error {
	ctx, cancel := context.WithTimeout(ctx, mountTimeout)
	defer cancel()
	token, err := c.Token(ctx, role, tokenTTL)
	if err != nil {
		return err
	}
	_, err = identity.Locator{Dir: dir, Token: token}.Open(ctx, c.Addrs(), c.st.ClusterID)
	return err
}

// identityArgs returns a mount's flags for TLS. The first call enrols the mount in this process, so
// that no token appears on a command line.
func (m *Mount) identityArgs(ctx context.Context) ([]string, error) {
	if !m.c.st.TLS {
		return []string{"--tls", "off"}, nil // The machine may have certificates for other clusters.
	}
	dir := m.identityDir()
	if _, err := os.Stat(filepath.Join(dir, "cert.pem")); err != nil {
		if err := m.c.Enrol(ctx, cfs.RoleClient, dir); err != nil {
			return nil, err
		}
	}
	return []string{"--identity-dir", dir}, nil
}

// nodeIdentityDir is where a node keeps its certificate.
func (c *Cluster) nodeIdentityDir(id int) string { return filepath.Join(c.DataDir(id), "identity") }

// identityOf is a directory with an identity; "" where the cluster has no certificates.
func (c *Cluster) identityOf(dir string) string {
	if !c.st.TLS {
		return ""
	}
	return dir
}

func (m *Mount) identityDir() string { return filepath.Join(m.c.spec.Dir, m.Name+".identity") }
