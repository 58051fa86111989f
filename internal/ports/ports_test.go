package ports

import (
	"errors"
	"net"
	"net/netip"
	"syscall"
	"testing"
)

func TestReservationOutlastsListeners(t *testing.T) {
	r, err := Reserve()
	if err != nil {
		t.Fatal(err)
	}
	defer r.Release()
	port := int(netip.MustParseAddrPort(r.Addr).Port())
	if low := ephemeralLow(); low > lowestPort && port >= low {
		t.Errorf("port %d is in the ephemeral range, which starts at %d", port, low)
	}
	for range 2 {
		if _, err := reserve(port); !errors.Is(err, syscall.EADDRINUSE) {
			t.Errorf("second reservation: %v, want EADDRINUSE", err)
		}
		if _, err := net.Dial("tcp", r.Addr); !errors.Is(err, syscall.ECONNREFUSED) {
			t.Errorf("dial without a listener: %v, want ECONNREFUSED", err)
		}
		ln, err := net.Listen("tcp", r.Addr)
		if err != nil {
			t.Fatal(err)
		}
		conn, err := net.Dial("tcp", r.Addr)
		if err != nil {
			t.Fatal(err)
		}
		if err := errors.Join(conn.Close(), ln.Close()); err != nil {
			t.Fatal(err)
		}
	}
}
