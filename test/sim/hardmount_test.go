package sim

import (
	"context"
	"errors"
	"net"
	"sync/atomic"
	"time"

	"github.com/claudefs/claudefs/internal/chanlock"
	"github.com/claudefs/claudefs/internal/ctxtime"
	"github.com/claudefs/claudefs/internal/verify/nfsclient"
)

// jukeboxDelay is how long Linux waits after NFS3ERR_JUKEBOX.
const jukeboxDelay = 5 * time.Second

// hardMount is an NFSv3 client with the retries of a hard mount, and without a cache. All its calls
// share one connection.
type hardMount struct {
	gateway *nfsGateway
	lastXID atomic.Uint32

	mu   chanlock.Mutex
	conn *nfsStore
}

func newHardMount(g *nfsGateway) *hardMount {
	m := &hardMount{gateway: g, conn: g.dial()}
	g.run.t.Cleanup(func() { _ = m.conn.Close() }) // The gateway may have closed it.
	return m
}

// connection returns the current connection, and first replaces it if it is the broken one.
func (m *hardMount) connection(broken *nfsStore) *nfsStore {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.conn == broken {
		_ = broken.Close() // The gateway has closed it.
		m.conn = m.gateway.dial()
	}
	return m.conn
}

// call repeats an RPC until the gateway gives a final answer. After a lost connection it
// retransmits, and after NFS3ERR_JUKEBOX it makes a new call.
func (m *hardMount) call(ctx context.Context, rpc func(*nfsclient.Client) error) error {
	conn, xid := m.connection(nil), m.lastXID.Add(1)
	for {
		switch err := rpc(conn.WithXID(xid)); {
		case isDisconnect(err), errors.Is(err, net.ErrClosed): // Another call may have closed it.
			conn = m.connection(conn)
		case errors.Is(err, nfsclient.ErrJukebox):
			if err := ctxtime.Sleep(ctx, jukeboxDelay); err != nil {
				return err
			}
			conn, xid = m.connection(nil), m.lastXID.Add(1)
		default:
			return err
		}
	}
}

func (m *hardMount) resolve(ctx context.Context, names []string) (nfsclient.Handle, error) {
	found := m.gateway.dir
	for _, name := range names {
		dir := found
		err := m.call(ctx, func(c *nfsclient.Client) (err error) {
			found, _, err = c.Lookup(ctx, dir, name)
			return err
		})
		if err != nil {
			return nil, err
		}
	}
	return found, nil
}

// readFile returns the start of a file.
func (m *hardMount) readFile(ctx context.Context, names []string) ([]byte, error) {
	file, err := m.resolve(ctx, names)
	if err != nil {
		return nil, err
	}
	buf, n := make([]byte, 4096), 0
	err = m.call(ctx, func(c *nfsclient.Client) (err error) {
		n, _, err = c.Read(ctx, file, buf, 0)
		return err
	})
	return buf[:n], err
}

// writeFile creates a small file, and stores its data with one stable WRITE, as Linux does.
func (m *hardMount) writeFile(ctx context.Context, names []string, data []byte) error {
	last := len(names) - 1
	dir, err := m.resolve(ctx, names[:last])
	if err != nil {
		return err
	}
	var file nfsclient.Created
	err = m.call(ctx, func(c *nfsclient.Client) (err error) {
		file, err = c.Create(ctx, dir, names[last], nfsclient.Mode(0o644), false)
		return err
	})
	if err != nil {
		return err
	}
	return m.call(ctx, func(c *nfsclient.Client) error {
		return errorOf(c.Write(ctx, file.Handle, data, 0, nfsclient.FileSync))
	})
}
