package schema

import (
	"encoding/binary"

	"github.com/claudefs/claudefs/cfs"
)

// Member is a server that has a replica of the state: a voter, or a learner that will become one.
type Member struct {
	ID      cfs.NodeID
	Addr    string // HOST:PORT
	Learner bool
	// Replaces is the voter that is removed when this member is promoted, or 0.
	Replaces cfs.NodeID
	// Replica identifies the member's data directory as of its last reported start, or is zero.
	Replica cfs.UUID
}

// MemberKey returns the key of a member.
func MemberKey(id cfs.NodeID) []byte {
	return binary.BigEndian.AppendUint16([]byte{PrefixMember}, uint16(id))
}

// EncodeMember encodes a member.
func EncodeMember(m *Member) []byte {
	e := newEncoder(32 + len(m.Addr))
	e.u16(uint16(m.ID))
	e.bool(m.Learner)
	e.u16(uint16(m.Replaces))
	e.b = append(e.b, m.Replica[:]...)
	e.bytes([]byte(m.Addr))
	return e.b
}

// DecodeMember decodes a member.
func DecodeMember(b []byte) (*Member, bool) {
	d := newDecoder(b)
	m := &Member{ID: cfs.NodeID(d.u16()), Learner: d.bool(), Replaces: cfs.NodeID(d.u16())}
	copy(m.Replica[:], d.take(len(m.Replica)))
	m.Addr = string(d.bytes())
	return m, d.ok() && m.ID != 0 && len(m.Addr) <= cfs.MaxName
}

// NodeKey returns the key of a node.
func NodeKey(n cfs.NodeID) []byte {
	return binary.BigEndian.AppendUint16([]byte{PrefixNode}, uint16(n))
}

// EncodeNode encodes a node.
func EncodeNode(n *cfs.Node) []byte {
	e := newEncoder(16 + len(n.Addr))
	e.u16(uint16(n.ID))
	e.u8(uint8(n.State))
	e.bool(n.Voter)
	e.bytes([]byte(n.Addr))
	if n.Domain != "" || n.MaintenanceUntilNS != 0 {
		e.bytes([]byte(n.Domain))
	}
	if n.MaintenanceUntilNS != 0 {
		e.u64(uint64(n.MaintenanceUntilNS))
	}
	return e.b
}

// DecodeNode decodes a node.
func DecodeNode(b []byte) (*cfs.Node, bool) {
	d := newDecoder(b)
	n := &cfs.Node{ID: cfs.NodeID(d.u16()), State: cfs.State(d.u8()), Voter: d.bool(), Addr: string(d.bytes())}
	if len(d.b) > 0 {
		n.Domain = string(d.bytes())
		d.bad = d.bad || n.Domain == "" && len(d.b) == 0
	}
	if len(d.b) > 0 {
		n.MaintenanceUntilNS = int64(d.u64())
		d.bad = d.bad || n.MaintenanceUntilNS == 0
	}
	return n, d.ok()
}

// DeviceKey returns the key of a device.
func DeviceKey(d cfs.DeviceID) []byte {
	return binary.BigEndian.AppendUint32([]byte{PrefixDevice}, uint32(d))
}

// The flags of a device. The byte is stored only if one is set.
const (
	deviceDraining = 1 << iota
	deviceFull
)

// EncodeDevice encodes a device.
func EncodeDevice(v *cfs.Device) []byte {
	e := newEncoder(41)
	e.u32(uint32(v.ID))
	e.b = append(e.b, v.UUID[:]...)
	e.u8(uint8(v.State))
	e.u64(v.Capacity)
	e.u64(v.FeedPos)
	var flags uint8
	if v.Draining {
		flags |= deviceDraining
	}
	if v.Full {
		flags |= deviceFull
	}
	if flags != 0 {
		e.u8(flags)
	}
	return e.b
}

// DecodeDevice decodes a device.
func DecodeDevice(b []byte) (*cfs.Device, bool) {
	d := newDecoder(b)
	v := &cfs.Device{ID: cfs.DeviceID(d.u32())}
	copy(v.UUID[:], d.take(len(v.UUID)))
	v.State = cfs.State(d.u8())
	v.Capacity = d.u64()
	v.FeedPos = d.u64()
	if len(d.b) > 0 {
		flags := d.u8()
		d.bad = d.bad || flags == 0 || flags > deviceDraining|deviceFull
		v.Draining, v.Full = flags&deviceDraining != 0, flags&deviceFull != 0
	}
	return v, d.ok()
}

// JobKey returns the key of a job.
func JobKey(d cfs.DeviceID) []byte {
	return binary.BigEndian.AppendUint32([]byte{PrefixJob}, uint32(d))
}

// EncodeJob encodes a job.
func EncodeJob(j *cfs.Job) []byte {
	e := newEncoder(46)
	e.u32(uint32(j.Device))
	e.u8(uint8(j.Kind))
	e.u8(uint8(j.State))
	e.u64(j.RateBytes)
	e.u64(j.DoneBytes)
	e.u64(j.TotalBytes)
	e.u64(uint64(j.StartedNS))
	e.u64(uint64(j.ChangedNS))
	if j.Reserve.Recorded() {
		e.u64(j.Reserve.FreeBytes)
		e.u64(j.Reserve.CapacityBytes)
		if j.Reserve.ExcessBytes != 0 {
			e.u64(j.Reserve.ExcessBytes)
		}
	}
	return e.b
}

// DecodeJob decodes a job.
func DecodeJob(b []byte) (*cfs.Job, bool) {
	d := newDecoder(b)
	j := &cfs.Job{Device: cfs.DeviceID(d.u32()), Kind: cfs.JobKind(d.u8()), State: cfs.JobState(d.u8()), RateBytes: d.u64(), DoneBytes: d.u64(),
		TotalBytes: d.u64(), StartedNS: int64(d.u64()), ChangedNS: int64(d.u64())}
	if len(d.b) > 0 {
		j.Reserve = cfs.Reserve{FreeBytes: d.u64(), CapacityBytes: d.u64()}
		d.bad = d.bad || !j.Reserve.Recorded()
	}
	if len(d.b) > 0 {
		j.Reserve.ExcessBytes = d.u64()
		d.bad = d.bad || j.Reserve.ExcessBytes == 0
	}
	return j, d.ok()
}

// ValidJob reports whether a job is well formed.
func ValidJob(j *cfs.Job) bool {
	return j.Kind >= cfs.JobRebuild && j.Kind <= cfs.JobRebalance && j.State >= cfs.JobRunning && j.State <= cfs.JobCancelled
}

// MaxSlots bounds a group's slots: its record counts them in a byte.
const MaxSlots = 255

// GroupKey returns the key of a placement group.
func GroupKey(pg cfs.PGID) []byte {
	return binary.BigEndian.AppendUint32([]byte{PrefixGroup}, uint32(pg))
}

// EncodePG encodes a placement group.
func EncodePG(g *cfs.PG) []byte {
	e := newEncoder(16 + 9*len(g.Slots))
	e.u32(uint32(g.ID))
	e.u8(g.Geometry.K)
	e.u8(g.Geometry.M)
	e.u32(uint32(g.Epoch))
	e.bool(g.Writable)
	e.u8(uint8(len(g.Slots)))
	for _, s := range g.Slots {
		e.u32(uint32(s.Device))
		e.bool(s.Filling)
		e.u32(uint32(s.Source))
	}
	if g.Key != 0 {
		e.u32(uint32(g.Key))
		e.b = append(e.b, g.Salt[:]...)
	}
	return e.b
}

// DecodePG decodes a placement group.
func DecodePG(b []byte) (*cfs.PG, bool) {
	d := newDecoder(b)
	g := &cfs.PG{ID: cfs.PGID(d.u32()), Geometry: cfs.Geometry{K: d.u8(), M: d.u8()}, Epoch: cfs.Epoch(d.u32()), Writable: d.bool()}
	for n := d.u8(); n > 0 && !d.bad; n-- {
		g.Slots = append(g.Slots, cfs.Slot{Device: cfs.DeviceID(d.u32()), Filling: d.bool(), Source: cfs.DeviceID(d.u32())})
	}
	if len(d.b) > 0 {
		g.Key = cfs.KeyID(d.u32())
		copy(g.Salt[:], d.take(len(g.Salt)))
		d.bad = d.bad || g.Key == 0
	}
	return g, d.ok()
}
