package cfs

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net"
	"os"
	"syscall"
	"testing"
)

func TestErrorText(t *testing.T) {
	missing := &fs.PathError{Op: "open", Path: "/d/a b", Err: syscall.ENOENT}
	refused := &net.OpError{
		Op: "dial", Net: "tcp", Addr: &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1), Port: 9400},
		Err: os.NewSyscallError("connect", syscall.ECONNREFUSED),
	}
	wrap := func(op string, err error) error { return E(op, KindOf(err), err) }
	for _, c := range []struct {
		err  error
		want string
	}{
		{E("", Busy, nil), "resource busy"},
		{E("lookup", NotFound, nil), "lookup: no such file or directory"},
		{Errorf("--size", Usage, "must be positive"), "--size: must be positive"},
		{E("connect", Timeout, context.DeadlineExceeded), "connect: timed out"},
		{E("connect", Canceled, context.Canceled), "connect: canceled"},

		// The kind introduces a decoder's error once, and only if it is the root cause.
		{wrap("open /d", E("block 7", Corrupt, io.EOF)), "open /d: block 7: corrupt data: EOF"},
		{Errorf("open /d", Corrupt, "header: %w", E("", Corrupt, io.EOF)), "open /d: header: corrupt data: EOF"},
		{E("node.json", Corrupt, Errorf("", Unsupported, "version 2 is too new")), "node.json: version 2 is too new"},

		// Inner operations appear only if they add something.
		{wrap("start", wrap("load", wrap("start", Errorf("token", Denied, "expired")))), "start: token: expired"},
		{wrap("start", wrap("open /d", wrap("lock /d", Errorf("device /d", Busy, "in use")))), "start: open /d: in use"},
		{wrap("drain node 2", E("inode 2", Stale, nil)), "drain node 2: inode 2: stale file handle"},
		{wrap("open /d/1", E("read /d/10", IO, nil)), "open /d/1: read /d/10: input/output error"},
		{wrap("query", E("query to h:1", Timeout, nil)), "query to h:1: timed out"},
		{wrap("", wrap("token", Errorf("", Denied, "expired"))), "token: expired"},
		{wrap("start", wrap("token", Errorf("", Denied, "expired"))), "start: token: expired"},

		// Standard errors do not repeat the path or address.
		{wrap("load /d/a b", missing), "load /d/a b: no such file or directory"},
		{wrap("load /d", missing), "load /d: open /d/a b: no such file or directory"},
		{wrap("load /d/a b", fmt.Errorf("%w: create it", missing)), "load /d/a b: no such file or directory: create it"},
		{wrap("connect to 127.0.0.1:9400", refused), "connect to 127.0.0.1:9400: connection refused"},

		// Text from a peer does not repeat the operation.
		{wrap("admin to h:1", errors.New("admin: no such job")), "admin to h:1: no such job"},
		{wrap("open", errors.New(`"open: open: x" is too long`)), `open: "open: open: x" is too long`},
	} {
		if got := c.err.Error(); got != c.want {
			t.Errorf("got  %s\nwant %s", got, c.want)
		}
	}
}
