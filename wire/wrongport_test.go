package wire

import (
	"io"
	"net"
	"net/http/httptest"
	"strings"
	"testing"
)

// serveBanner starts a server that sends a text to one client and ends its stream.
func serveBanner(t *testing.T, text string) (addr string) {
	t.Helper()
	ln, err := net.ListenTCP("tcp", &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1)})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { ln.Close() })
	go func() {
		c, err := ln.AcceptTCP()
		if err != nil {
			return
		}
		defer c.Close()
		// The client reports any failure. Closing with unread input would reset the connection.
		_, _ = io.WriteString(c, text)
		_ = c.CloseWrite()
		_, _ = io.Copy(io.Discard, c)
	}()
	return ln.Addr().String()
}

func TestWrongPortIsNotBlamedOnTLS(t *testing.T) {
	const http = "HTTP/1.1 400 Bad Request\r\nContent-Type: text/plain\r\nConnection: close\r\n\r\n"
	const ssh = "SSH-2.0-test\r\n" // shorter than a frame's header
	https := httptest.NewTLSServer(nil)
	defer https.Close()
	security := identified(t, newAuthority(t), clientOf())
	for name, c := range map[string]struct {
		addr     string
		security *TLS
	}{
		"TLS to HTTP":   {serveBanner(t, http), security},
		"TLS to SSH":    {serveBanner(t, ssh), security},
		"TLS to HTTPS":  {https.Listener.Addr().String(), security},
		"TLS, hang-up":  {serveBanner(t, ""), security},
		"plain to HTTP": {serveBanner(t, http), nil},
		"plain to SSH":  {serveBanner(t, ssh), nil},
	} {
		_, err := dialAs(t, c.addr, 0, c.security)
		if err == nil || !strings.Contains(err.Error(), "check the port") || strings.Contains(err.Error(), "TLS") {
			t.Errorf("%s: got %v, want advice to check the port", name, err)
		}
	}
}
