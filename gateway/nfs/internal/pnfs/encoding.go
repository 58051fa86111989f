package pnfs

import (
	"fmt"
	"strconv"

	"github.com/claudefs/claudefs/gateway/nfs/internal/nfs4/proto"
	"github.com/claudefs/claudefs/gateway/nfs/internal/nfsstat"
	"github.com/claudefs/claudefs/internal/xdr"
	"github.com/claudefs/claudefs/vfs"
)

const (
	// flagNoLayoutCommit tells the client that a commit at the data server is enough.
	flagNoLayoutCommit = 1
	// maxFailures bounds the failures that are taken from one report.
	maxFailures = 64
)

// EncodeLayout returns the body of a layout with one mirror on one data server.
func EncodeLayout(device proto.DeviceID, handle []byte) []byte {
	var w xdr.Writer
	w.Uint64(0) // the stripe unit
	w.Uint32(1) // mirrors
	w.Uint32(1) // data servers
	w.Fixed(device[:])
	w.Uint32(0) // efficiency
	proto.StateID{}.Write(&w)
	w.Uint32(1) // handles
	w.Opaque(handle)
	w.String(strconv.Itoa(vfs.Nobody)) // The data server ignores the user and the group.
	w.String(strconv.Itoa(vfs.Nobody))
	w.Uint32(flagNoLayoutCommit)
	w.Uint32(0) // no statistics
	return w.B
}

// EncodeAddress returns the body of the device's address, which offers NFSv3 over TCP.
func (d Device) EncodeAddress(ioBytes uint32) []byte {
	network := "tcp"
	if d.Addr.Addr().Is6() {
		network = "tcp6"
	}
	var w xdr.Writer
	w.Uint32(1)
	w.String(network)
	w.String(fmt.Sprintf("%s.%d.%d", d.Addr.Addr(), d.Addr.Port()>>8, d.Addr.Port()&0xff))
	// One version, 3.0, with its read and write sizes, loosely coupled.
	for _, v := range [...]uint32{1, 3, 0, ioBytes, ioBytes, 0} {
		w.Uint32(v)
	}
	return w.B
}

// Failure is an error that a client has had with a data server.
type Failure struct {
	Device proto.DeviceID
	Status nfsstat.Status
}

// DecodeFailures returns the errors in the body of a LAYOUTRETURN, as far as it is well formed.
func DecodeFailures(body []byte) (failures []Failure) {
	r := xdr.NewReader(body)
	for range r.Count(len(body)) {
		r.Fixed(8 + 8 + 16) // the range and the stateid
		for range r.Count(len(body)) {
			f := Failure{proto.ReadID(&r), nfsstat.Status(r.Uint32())}
			if r.Uint32(); r.Err() != nil || len(failures) == maxFailures { // after the operation's number
				return failures
			}
			failures = append(failures, f)
		}
	}
	return failures
}
