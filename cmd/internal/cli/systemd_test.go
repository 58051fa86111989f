package cli

import (
	"context"
	"errors"
	"log/slog"
	"net"
	"path/filepath"
	"testing"
)

func TestNotifyReady(t *testing.T) {
	path := filepath.Join(t.TempDir(), "notify")
	conn, err := net.ListenPacket("unixgram", path)
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	t.Setenv("NOTIFY_SOCKET", path)
	t.Setenv("WATCHDOG_USEC", "4000")
	t.Setenv("WATCHDOG_PID", "")
	expect := func(want string) {
		t.Helper()
		buf := make([]byte, 64)
		if n, _, err := conn.ReadFrom(buf); err != nil || string(buf[:n]) != want {
			t.Fatalf("received %q, %v; want %q", buf[:n], err, want)
		}
	}
	ctx, cancel := context.WithCancel(t.Context())
	results := make(chan error)
	stop := NotifyReady(ctx, slog.New(slog.DiscardHandler), func(context.Context) error { return <-results })
	defer close(results)
	defer stop()
	expect("READY=1")
	results <- errors.New("stuck")
	results <- nil
	expect("WATCHDOG=1")
	cancel()
	expect("STOPPING=1") // The failed check sent nothing.
	results <- errors.New("closed")
	expect("WATCHDOG=1")
}
