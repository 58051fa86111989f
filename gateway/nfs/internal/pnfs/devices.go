package pnfs

import (
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/binary"
	"log/slog"
	"net"
	"net/netip"
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/gateway/nfs/internal/nfs4/proto"
	"github.com/claudefs/claudefs/internal/resolver"
)

// SegmentBytes is the part of a file that a client reads from one data server.
const SegmentBytes = 8 << 20

const (
	// listTTL is how long the list of gateways is cached, and listTimeout bounds a request for it.
	listTTL     = 2 * time.Second
	listTimeout = 5 * time.Second
)

// Device is a data server.
type Device struct {
	ID   proto.DeviceID // a digest of the address
	Addr netip.AddrPort
	self bool
}

// Devices caches the list of a cluster's NFS gateways. Its exported fields must be set.
type Devices struct {
	// Gateways returns the live gateways, and Session the session of this one.
	Gateways func(context.Context) ([]cfs.Gateway, error)
	Session  func() cfs.SessionID
	Now      func() time.Time
	Logger   *slog.Logger

	mu      sync.Mutex
	devices []Device // by ID
	expires time.Time
}

// Reachable returns the data servers for a client. It returns none if there is only this gateway,
// for which layouts would only add requests.
func (d *Devices) Reachable(ctx context.Context, client netip.Addr) (devices []Device) {
	others := false
	for _, device := range d.list(ctx) {
		if client.IsLoopback() || !device.Addr.Addr().IsLoopback() {
			devices, others = append(devices, device), others || !device.self
		}
	}
	if !others {
		return nil
	}
	return devices
}

func (d *Devices) list(ctx context.Context) []Device {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.Now().Before(d.expires) {
		return d.devices
	}
	ctx, cancel := context.WithTimeout(ctx, listTimeout)
	defer cancel()
	gateways, err := d.Gateways(ctx)
	if err != nil {
		d.Logger.Debug("failed to list pNFS data servers", "err", err)
	}
	var devices []Device
	for _, g := range gateways {
		if g.Protocol != "nfs" {
			continue
		}
		addr, err := resolve(ctx, g.Addr)
		if err != nil || addr.Addr().IsUnspecified() {
			d.Logger.Debug("gateway has no usable address for pNFS", "addr", g.Addr, "err", err)
			continue
		}
		sum := sha256.Sum256([]byte(addr.String()))
		devices = append(devices, Device{proto.DeviceID(sum[:]), addr, g.Session == d.Session()})
	}
	// A gateway that has restarted is listed twice until its old session expires.
	slices.SortFunc(devices, func(a, b Device) int { return bytes.Compare(a.ID[:], b.ID[:]) })
	d.devices = slices.CompactFunc(devices, func(a, b Device) bool { return a.ID == b.ID })
	d.expires = d.Now().Add(listTTL)
	return d.devices
}

// resolve turns HOST:PORT into a numeric address, which is all that a layout can carry. It picks
// the lowest, so that all gateways agree.
func resolve(ctx context.Context, hostPort string) (netip.AddrPort, error) {
	host, portText, err := net.SplitHostPort(hostPort)
	if err != nil {
		return netip.AddrPort{}, err
	}
	port, err := strconv.ParseUint(portText, 10, 16)
	if err != nil {
		return netip.AddrPort{}, err
	}
	addrs, err := resolver.Lookup(ctx, host)
	if err != nil {
		return netip.AddrPort{}, err
	}
	lowest := slices.MinFunc(addrs, netip.Addr.Compare)
	return netip.AddrPortFrom(lowest.WithZone(""), uint16(port)), nil
}

// Segment is the range of a file, without End, that one data server serves. End may be proto.ToEnd.
type Segment struct {
	Start, End uint64
	Device     Device
}

// Place returns a segment that covers the bytes from start to end, or false if the client must use
// the metadata server.
//
// One data server takes all writes of a file, because several writers would have to commit every
// write. It is chosen by rendezvous hashing, so that all metadata servers agree and few files move
// when a gateway comes or goes. Reads start at the same server and move on with every segment.
func Place(devices []Device, a *cfs.Attr, write bool, start, end uint64) (Segment, bool) {
	// Whether a write clears the set-ID bits depends on the user, whom a data server does not know.
	if len(devices) == 0 || write && a.Mode&(cfs.ModeSetuid|cfs.ModeSetgid) != 0 {
		return Segment{}, false
	}
	var first int
	var best uint64
	for i, d := range devices {
		sum := sha256.Sum256(binary.BigEndian.AppendUint64(d.ID[:], uint64(a.Ino)))
		if weight := binary.BigEndian.Uint64(sum[:]); weight > best {
			first, best = i, weight
		}
	}
	if write {
		return Segment{0, proto.ToEnd, devices[first]}, true
	}
	index := start / SegmentBytes
	s := Segment{index * SegmentBytes, proto.ToEnd, devices[(uint64(first)+index)%uint64(len(devices))]}
	if last := max(start+1, end) - 1; max(start, last) < a.Size {
		s.End = (last/SegmentBytes + 1) * SegmentBytes
	}
	return s, true
}
