package transport

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"os"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/valyala/fasthttp"
	"github.com/versity/versitygw/s3api/utils"
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// failingOnce is a listener whose first Accept finds no free file descriptor.
type failingOnce struct {
	net.Listener
	once sync.Once
}

func (l *failingOnce) Accept() (_ net.Conn, err error) {
	if l.once.Do(func() { err = syscall.EMFILE }); err != nil {
		return nil, err
	}
	return l.Listener.Accept()
}

// serve starts a server and returns a connection to it.
func serve(t *testing.T, stall time.Duration, handler fasthttp.RequestHandler) (*Server, net.Conn) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	must(t, err)
	s := Serve(&failingOnce{Listener: l}, Config{Handler: handler, Context: t.Context(), StallTimeout: stall, Logger: slog.New(slog.DiscardHandler)})
	t.Cleanup(func() { s.Close(t.Context(), func() {}) })
	c, err := net.Dial("tcp", l.Addr().String())
	must(t, err)
	t.Cleanup(func() { c.Close() })
	return s, c
}

// echo responds with the first four bytes of an upload, and leaves the rest unread.
func echo(rc *fasthttp.RequestCtx) {
	_, _ = io.CopyN(rc, rc.UserValue(string(utils.ContextKeyBodyReader)).(io.Reader), 4)
}

const chunkedPut = "PUT /bucket/key HTTP/1.1\r\nHost: localhost\r\nTransfer-Encoding: chunked\r\n\r\n"

func wantBody(t *testing.T, responses *bufio.Reader, want string) {
	t.Helper()
	resp, err := http.ReadResponse(responses, nil)
	must(t, err)
	if got, err := io.ReadAll(resp.Body); err != nil || string(got) != want {
		t.Errorf("response %q, %v; want %q", got, err, want)
	}
}

func TestRequestFollowsChunkedBody(t *testing.T) {
	t.Parallel()
	_, c := serve(t, time.Hour, echo)
	responses := bufio.NewReader(c)
	for _, text := range []string{"abcd", "efgh"} {
		fmt.Fprintf(c, "%s4\r\n%s\r\n0\r\n\r\n", chunkedPut, text)
		wantBody(t, responses, text)
	}
}

func TestStalledClientsAreDisconnected(t *testing.T) {
	for name, request := range map[string]string{
		"headers": "PUT /bucket/key", "upload": chunkedPut + "4\r\na", "download": "GET /bucket/key HTTP/1.1\r\nHost: localhost\r\n\r\n",
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s, c := serve(t, 50*time.Millisecond, func(rc *fasthttp.RequestCtx) {
				if rc.IsPut() {
					echo(rc)
				} else {
					rc.SetBodyString(strings.Repeat("x", 64<<20)) // more than the sockets hold
				}
			})
			io.WriteString(c, request)
			_, _ = c.Read(make([]byte, 1)) // It returns once the server has accepted the connection.
			for s.Connections() > 0 {
				time.Sleep(5 * time.Millisecond)
			}
			if n, _ := io.Copy(io.Discard, c); n >= 64<<20 {
				t.Errorf("the client received all %d bytes", n)
			}
		})
	}
}

func TestCloseWaitsForRequests(t *testing.T) {
	t.Parallel()
	begun := make(chan struct{})
	s, c := serve(t, time.Hour, func(rc *fasthttp.RequestCtx) {
		close(begun)
		echo(rc)
	})
	io.WriteString(c, chunkedPut+"4\r\nab")
	<-begun
	var closing sync.WaitGroup
	defer closing.Wait()
	closing.Go(func() { s.Close(context.Background(), func() {}) })
	<-s.served
	io.WriteString(c, "cd\r\n0\r\n\r\n")
	wantBody(t, bufio.NewReader(c), "abcd")
}

func TestWatchKeepsPipelinedRequestsAndNoticesHangUp(t *testing.T) {
	t.Parallel()
	watching, proceed := make(chan struct{}, 1), make(chan struct{})
	_, c := serve(t, time.Hour, func(rc *fasthttp.RequestCtx) {
		WatchHangUp(rc)
		switch path := string(rc.Path()); path {
		case "/first":
			watching <- struct{}{}
			<-proceed
		case "/last":
			<-Context(rc).Done()
		}
		rc.SetBody(rc.Path())
	})
	request := func(path string) { fmt.Fprintf(c, "DELETE %s HTTP/1.1\r\nHost: localhost\r\n\r\n", path) }
	responses, long := bufio.NewReader(c), "/"+strings.Repeat("x", 2*maxReadAheadBytes)
	request("/first")
	<-watching
	request(long)
	close(proceed)
	wantBody(t, responses, "/first")
	wantBody(t, responses, long)
	request("/last")
	must(t, c.(*net.TCPConn).CloseWrite())
	wantBody(t, responses, "/last")
}

// pausedSocket is the socket of a gateway that is paused past the deadline of its first write.
type pausedSocket struct {
	net.Conn
	resumed bool
}

func (s *pausedSocket) SetWriteDeadline(time.Time) error { return nil }

func (s *pausedSocket) Write(p []byte) (int, error) {
	if !s.resumed {
		s.resumed = true
		return 0, os.ErrDeadlineExceeded
	}
	return len(p), nil
}

func TestPauseIsNotAStallOfTheClient(t *testing.T) {
	c := &conn{Conn: new(pausedSocket), listener: &listener{stallTimeout: time.Minute}}
	if n, err := c.Write([]byte("data")); n != 4 || err != nil {
		t.Errorf("Write = %d, %v", n, err)
	}
}
