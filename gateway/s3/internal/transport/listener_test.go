package transport

import (
	"bufio"
	"crypto/tls"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/valyala/fasthttp"
)

// limited is a server with a small limit of connections. It answers with the request's path, and
// for "/slow" only after release is closed.
type limited struct {
	*Server
	t              *testing.T
	secure         bool
	begun, release chan struct{}
}

// forEachScheme runs a test with a server for HTTP, and with one for HTTPS.
func forEachScheme(t *testing.T, limit int, test func(*testing.T, *limited)) {
	certified := httptest.NewUnstartedServer(nil)
	certified.StartTLS()
	certified.Close()
	for name, config := range map[string]*tls.Config{"http": nil, "https": {Certificates: certified.TLS.Certificates}} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			l, err := net.Listen("tcp", "127.0.0.1:0")
			must(t, err)
			test(t, serveLimited(t, l, limit, config))
		})
	}
}

func serveLimited(t *testing.T, l net.Listener, limit int, config *tls.Config) *limited {
	s := &limited{t: t, secure: config != nil, begun: make(chan struct{}, limit), release: make(chan struct{})}
	s.Server = Serve(l, Config{
		TLS: config, MaxConnections: limit, Context: t.Context(), StallTimeout: time.Hour, Logger: slog.New(slog.DiscardHandler),
		IsProbe: func(rc *fasthttp.RequestCtx) bool { return string(rc.Path()) == "/probe" },
		Handler: func(rc *fasthttp.RequestCtx) {
			if string(rc.Path()) == "/slow" {
				s.begun <- struct{}{}
				select {
				case <-s.release:
				case <-t.Context().Done():
				}
			}
			rc.SetBody(rc.Path())
		},
	})
	t.Cleanup(func() { s.Close(t.Context(), func() {}) })
	return s
}

type peer struct {
	net.Conn
	responses *bufio.Reader
}

func (s *limited) dialTCP() net.Conn {
	c, err := net.Dial("tcp", s.listener.Addr().String())
	must(s.t, err)
	s.t.Cleanup(func() { c.Close() })
	must(s.t, c.SetDeadline(time.Now().Add(time.Minute)))
	return c
}

func (s *limited) dial() *peer {
	c := s.dialTCP()
	if s.secure {
		secure := tls.Client(c, &tls.Config{InsecureSkipVerify: true})
		must(s.t, secure.Handshake())
		c = secure
	}
	return &peer{c, bufio.NewReader(c)}
}

func (p *peer) send(path string) *peer {
	io.WriteString(p, "GET "+path+" HTTP/1.1\r\nHost: localhost\r\n\r\n")
	return p
}

// awaitIdle waits until n ordinary connections count as idle.
func (s *limited) awaitIdle(n int) {
	for idle := -1; idle != n; time.Sleep(time.Millisecond) {
		idle = 0
		s.listener.mu.Lock()
		for c := range s.listener.conns {
			if since, ok := c.usage.idleSince(); ok && since <= s.listener.now() && !c.spare.Load() {
				idle++
			}
		}
		s.listener.mu.Unlock()
	}
}

func (p *peer) wantClosed(t *testing.T) {
	t.Helper()
	if _, err := p.responses.ReadByte(); err != io.EOF && err != io.ErrUnexpectedEOF {
		t.Errorf("read of the longest idle connection: %v, want its end", err)
	}
}

func TestLongestIdleConnectionMakesRoom(t *testing.T) {
	forEachScheme(t, 3, func(t *testing.T, s *limited) {
		slow := s.dial().send("/slow")
		<-s.begun
		first, second := s.dial(), s.dial()
		wantBody(t, second.send("/a").responses, "/a")
		wantBody(t, first.send("/b").responses, "/b")
		s.awaitIdle(2)
		wantBody(t, first.send("/c").responses, "/c")
		if s.ReachedLimit(time.Hour) {
			t.Error("the limit is reported before a connection has met it")
		}
		wantBody(t, s.dial().send("/new").responses, "/new")
		second.wantClosed(t)
		wantBody(t, first.send("/d").responses, "/d")
		close(s.release)
		wantBody(t, slow.responses, "/slow")
		if !s.ReachedLimit(time.Hour) || s.ReachedLimit(0) {
			t.Error("the limit is not reported, or not only for the given time")
		}
	})
}

func TestSilentConnectionMakesRoom(t *testing.T) {
	forEachScheme(t, 1, func(t *testing.T, s *limited) {
		silent := s.dial()
		s.awaitIdle(1)
		wantBody(t, s.dial().send("/new").responses, "/new")
		silent.wantClosed(t)
	})
}

func TestProbeGetsInWhileAllConnectionsAreBusy(t *testing.T) {
	forEachScheme(t, 2, func(t *testing.T, s *limited) {
		slow, partial := s.dial().send("/slow"), s.dial()
		<-s.begun
		io.WriteString(partial, "GET /a HTTP/1.1\r\nHost: localhost\r\n\r\nGET /partial HTTP/1.1\r\n")
		wantBody(t, partial.responses, "/a")
		for range 2 * maxSpares {
			s.dialTCP()
		}
		wantBody(t, s.dial().send("/probe").responses, "/probe")
		resp, err := http.ReadResponse(s.dial().send("/new").responses, nil)
		if err != nil || resp.StatusCode != http.StatusServiceUnavailable {
			t.Errorf("a request beyond the limit got %v, %v; want SlowDown", resp, err)
		}
		if n := s.Connections(); n > 2+maxSpares {
			t.Errorf("%d connections are open", n)
		}

		waiting := s.dial()
		io.WriteString(partial, "Host: localhost\r\n\r\n")
		wantBody(t, partial.responses, "/partial")
		close(s.release)
		wantBody(t, slow.responses, "/slow")
		s.awaitIdle(2)
		wantBody(t, waiting.send("/promoted").responses, "/promoted")
	})
}

// exhausted is a listener that finds no free file descriptor while two connections are open.
type exhausted struct {
	net.Listener
	server atomic.Pointer[Server]
}

func (l *exhausted) Accept() (net.Conn, error) {
	if s := l.server.Load(); s != nil && s.Connections() > 1 {
		return nil, syscall.EMFILE
	}
	return l.Listener.Accept()
}

func TestIdleConnectionFreesDescriptor(t *testing.T) {
	t.Parallel()
	tcp, err := net.Listen("tcp", "127.0.0.1:0")
	must(t, err)
	l := &exhausted{Listener: tcp}
	s := serveLimited(t, l, 100, nil)
	l.server.Store(s.Server)
	for range 3 {
		wantBody(t, s.dial().send("/a").responses, "/a")
	}
}

func TestUnreadRequestPreventsEviction(t *testing.T) {
	tcp, err := net.Listen("tcp", "127.0.0.1:0")
	must(t, err)
	defer tcp.Close()
	l := newListener(tcp, &Config{Context: t.Context(), StallTimeout: time.Hour})
	client, err := net.Dial("tcp", tcp.Addr().String())
	must(t, err)
	defer client.Close()
	nc, err := l.Accept()
	must(t, err)
	defer nc.Close()
	c := nc.(*conn)
	io.WriteString(client, "GE")
	_, err = c.Read(make([]byte, 1))
	must(t, err)
	l.started = l.started.Add(-time.Hour)
	if l.evictLocked(false) {
		t.Fatal("a connection with unread input was closed")
	}
	_, err = c.Read(make([]byte, 1))
	must(t, err)
	if !l.evictLocked(false) || c.usage.resume() {
		t.Error("an idle connection was not evicted for good")
	}
}
