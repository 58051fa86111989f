package mountkeep

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"path/filepath"
	"time"
)

const (
	// statusTimeout bounds a query on both sides.
	statusTimeout = 2 * time.Second
	// maxStatusBytes holds both lists with 10,000 volumes each.
	maxStatusBytes = 1 << 20
)

// Query is the one byte of a request. The reply is a Status in JSON.
type Query byte

// The queries.
const (
	QuerySession Query = 's' // sets only Status.Live
	QueryBacklog Query = 'b' // examines every inode in use
)

// Status is what a daemon can report without the cluster.
type Status struct {
	Live bool `json:"live"` // the cluster has recently confirmed the session
	// Dirty and Failed list the volumes with uncommitted changes, and with unreported write-back
	// errors.
	Dirty  []uint64 `json:"dirty,omitempty"`
	Failed []uint64 `json:"failed,omitempty"`
}

func statusPath(dev string) string { return filepath.Join(Dir(dev), "status.sock") }

// ServeStatus answers queries about a recoverable mount, one at a time, until stop is called.
func ServeStatus(dev string, report func(Query) Status) (stop func(), _ error) {
	return serveStatus(statusPath(dev), report)
}

func serveStatus(path string, report func(Query) Status) (stop func(), _ error) {
	_ = os.Remove(path) // Listen reports a failure.
	listener, err := net.ListenUnix("unix", &net.UnixAddr{Name: path, Net: "unix"})
	if err != nil {
		return nil, err
	}
	listener.SetUnlinkOnClose(false) // The path may belong to a successor by then.
	go func() {
		for {
			conn, err := listener.Accept()
			if errors.Is(err, net.ErrClosed) {
				return
			} else if err != nil { // The process is out of descriptors.
				time.Sleep(statusTimeout)
				continue
			}
			// The peer reports any failure.
			_ = conn.SetDeadline(time.Now().Add(statusTimeout))
			var query [1]byte
			if _, err := conn.Read(query[:]); err == nil {
				_ = json.NewEncoder(conn).Encode(report(Query(query[0])))
			}
			_ = conn.Close()
		}
	}()
	return func() { _ = listener.Close() }, nil
}

// ReadStatus queries the daemon of a mount. Unlike a system call on the mount, it never waits for
// the cluster. The error is os.ErrNotExist if only daemons of release 0.3.0 have served the mount.
func ReadStatus(dev string, q Query) (Status, error) { return readStatus(statusPath(dev), q) }

func readStatus(path string, q Query) (s Status, _ error) {
	conn, err := net.DialTimeout("unix", path, statusTimeout)
	if err != nil {
		return s, err
	}
	defer conn.Close()
	_ = conn.SetDeadline(time.Now().Add(statusTimeout)) // It fails only after Close.
	if _, err = conn.Write([]byte{byte(q)}); err == nil {
		err = json.NewDecoder(io.LimitReader(conn, maxStatusBytes)).Decode(&s)
	}
	if err != nil {
		return Status{}, fmt.Errorf("query the mount's daemon: %w", err)
	}
	return s, nil
}
