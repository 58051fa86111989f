package portmap

import (
	"bytes"
	"net/netip"
	"testing"

	"github.com/claudefs/claudefs/gateway/nfs/internal/rpc"
	"github.com/claudefs/claudefs/internal/xdr"
)

var testTable = Table{{Prog: 7, Vers: 1, Port: 258}, {Prog: 7, Vers: 2, Port: 259}, {Prog: 8, Vers: 1, Port: 260, UDP: true}}

func encode(values ...any) []byte {
	var w xdr.Writer
	for _, v := range values {
		if s, ok := v.(string); ok {
			w.String(s)
		} else {
			w.Uint32(uint32(v.(int)))
		}
	}
	return w.B
}

func TestQueries(t *testing.T) {
	for name, tc := range map[string]struct {
		to            string
		vers, proc    uint32
		args, results []byte
	}{
		"port":            {"127.0.0.1", 2, procGet, encode(7, 2, protoTCP, 0), encode(259)},
		"another version": {"127.0.0.1", 2, procGet, encode(7, 9, protoTCP, 0), encode(258)},
		"not on UDP":      {"127.0.0.1", 2, procGet, encode(7, 2, protoUDP, 0), encode(0)},
		"address":         {"127.0.0.2", 3, procGet, encode(7, 2, "tcp", "", ""), encode("127.0.0.2.1.3")},
		"IPv6":            {"::1", 4, procGet, encode(8, 1, "udp6", "", ""), encode("::1.1.4")},
		"exact version":   {"127.0.0.1", 4, procGetVersAddr, encode(7, 9, "tcp", "", ""), encode("")},
		"set":             {"127.0.0.1", 2, procSet, encode(9, 1, protoTCP, 5), encode(0)},
		"unset":           {"127.0.0.1", 4, procUnset, encode(7, 1, "tcp", "", ""), encode(0)},
	} {
		c := &rpc.Call{Vers: tc.vers, Proc: tc.proc, Args: xdr.NewReader(tc.args), To: netip.AddrPortFrom(netip.MustParseAddr(tc.to), Port)}
		if err := testTable.ServeRPC(t.Context(), c); err != nil || !bytes.Equal(c.Reply.B, tc.results) {
			t.Errorf("%s: results = %q, %v; want %q", name, c.Reply.B, err, tc.results)
		}
	}
	if err := testTable.ServeRPC(t.Context(), &rpc.Call{Vers: 2, Proc: procCallIt}); err != rpc.ErrDrop {
		t.Errorf("CALLIT: %v", err)
	}
	for addr, want := range map[string]uint16{"::1.1.4": 260, "127.0.0.1.8.1": 2049, "": 0, "::1.256.1": 0} {
		if got := portOf(addr); got != want {
			t.Errorf("portOf(%q) = %d", addr, got)
		}
	}
}

func FuzzQuery(f *testing.F) {
	f.Add(uint8(2), uint8(procGet), encode(7, 2, protoTCP, 0))
	f.Add(uint8(4), uint8(procGet), encode(7, 2, "tcp", "127.0.0.1.0.111", "owner"))
	f.Add(uint8(3), uint8(procDump), []byte("::1.1.4"))
	f.Fuzz(func(t *testing.T, vers, proc uint8, args []byte) {
		portOf(string(args))
		c := &rpc.Call{Vers: uint32(vers), Proc: uint32(proc), Args: xdr.NewReader(args), To: netip.MustParseAddrPort("127.0.0.1:111")}
		if testTable.ServeRPC(t.Context(), c) == nil && c.Reply.Len() > 256 {
			t.Errorf("the reply has %d bytes", c.Reply.Len())
		}
	})
}
