package wire

import (
	"net/netip"
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/claudefs/claudefs/wire/wirepb"
)

func testRoute() *Route {
	path := Path{netip.MustParseAddrPort("192.0.2.1:9400"), netip.MustParsePrefix("192.0.2.0/24")}
	return &Route{Node: 1, Addr: "198.51.100.1:9400", Name: "storage-1:9400", Paths: []Path{path}}
}

func TestInvalidRoutes(t *testing.T) {
	for name, spoil := range map[string]func(*wirepb.Route){
		"another node":   func(r *wirepb.Route) { r.Node = 2 },
		"large node":     func(r *wirepb.Route) { r.Node += 1 << 16 },
		"no port":        func(r *wirepb.Route) { r.Addr = "host" },
		"unix socket":    func(r *wirepb.Route) { r.Name = "unix:/run/socket" },
		"other network":  func(r *wirepb.Route) { r.Paths[0].Network = "203.0.113.0/24" },
		"name as a path": func(r *wirepb.Route) { r.Paths[0].Addr = "host:9400" },
		"too many paths": func(r *wirepb.Route) {
			for range MaxNetworks {
				r.Paths = append(r.Paths, r.Paths[0])
			}
		},
	} {
		hello := &wirepb.Hello{Route: routeToPB(testRoute())}
		spoil(hello.Route)
		if err := (&Peer{NodeID: 1}).setRoutes(hello); err == nil {
			t.Errorf("%s: accepted", name)
		}
	}
}

func FuzzRoute(f *testing.F) {
	seed, err := proto.Marshal(routeToPB(testRoute()))
	if err != nil {
		f.Fatal(err)
	}
	f.Add(seed)
	f.Fuzz(func(t *testing.T, raw []byte) {
		var m wirepb.Route
		if proto.Unmarshal(raw, &m) != nil {
			return
		}
		r, err := routeFromPB(&m)
		if err != nil {
			return
		}
		if again, err := routeFromPB(routeToPB(r)); err != nil || !again.equal(r) {
			t.Errorf("%+v came back as %+v: %v", r, again, err)
		}
	})
}
