package proto

import (
	"math"

	"github.com/claudefs/claudefs/internal/xdr"
)

// The RPC numbers of the protocol.
const (
	Program         = 100003
	Version         = 4
	MinMinorVersion = 1
	MaxMinorVersion = 2
	CallbackVersion = 1
	ProcNull        = 0
	ProcCompound    = 1
)

// The protocol's limits, in bytes.
const (
	MaxHandle = 128
	MaxOpaque = 1024 // of an owner
)

// ToEnd is the length of a range that has no end.
const ToEnd = math.MaxUint64

// The authentication flavors.
const (
	AuthNone = 0
	AuthSys  = 1
	AuthGSS  = 6
)

// The file types.
const (
	TypeRegular = 1 + iota
	TypeDir
	TypeBlock
	TypeChar
	TypeSymlink
	TypeSocket
	TypeFIFO
)

// The flags of EXCHANGE_ID.
const (
	ExchangeNonPNFS   = 0x00010000
	ExchangePNFSMDS   = 0x00020000
	ExchangeUpdate    = 0x40000000
	ExchangeConfirmed = 0x80000000
	ExchangeArgFlags  = 0x40070103 // all that a client may set
)

// The flags of CREATE_SESSION.
const (
	SessionBackChannel = 2
	SessionArgFlags    = 7 // all that a client may set
)

// The status flags of SEQUENCE.
const (
	SeqPathDown        = 0x001
	SeqStateRevoked    = 0x020
	SeqSessionPathDown = 0x200
)

// Share is the access that an open has, or denies to others.
type Share uint32

// The values of Share.
const (
	ShareRead  Share = 1
	ShareWrite Share = 2
	ShareBoth  Share = 3
)

// The ways in which OPEN creates a file.
const (
	CreateUnchecked = iota
	CreateGuarded
	CreateExclusive
	CreateExclusive41
)

// The ways in which OPEN names a file. The others concern delegations.
const (
	ClaimNull     = 0
	ClaimPrevious = 1
	ClaimFH       = 4
	ClaimLast     = 6
)

// The lock types.
const (
	LockRead = 1 + iota
	LockWrite
	LockReadWait
	LockWriteWait
)

// The stability levels of WRITE.
const (
	Unstable = 0
	FileSync = 2
)

// LayoutFlexFiles is the layout type of RFC 8435.
const LayoutFlexFiles = 4

// The I/O modes of a layout. IOModeAny is the union of the others.
const (
	IOModeRead = 1
	IOModeRW   = 2
	IOModeAny  = 3
)

// The scopes of LAYOUTRETURN and CB_LAYOUTRECALL.
const (
	ScopeFile = 1
	ScopeFSID = 2
	ScopeAll  = 3
)

// SessionID identifies a session.
type SessionID [16]byte

// DeviceID identifies a pNFS data server.
type DeviceID [16]byte

// ReadID decodes a SessionID or a DeviceID.
func ReadID(r *xdr.Reader) (id [16]byte) {
	copy(id[:], r.Fixed(len(id)))
	return id
}

// StateID names an open, a lock owner's locks on a file, or a client's layouts of a file. The zero
// value is the anonymous stateid.
type StateID struct {
	Seq   uint32 // counts the changes of the state; in a request, 0 means the latest
	Other [12]byte
}

// CurrentStateID returns the stateid that stands for the one of an earlier operation.
func CurrentStateID() StateID { return StateID{Seq: 1} }

// InvalidStateID returns the stateid that names no state.
func InvalidStateID() StateID { return StateID{Seq: math.MaxUint32} }

// Anonymous reports whether id is one of the two stateids for I/O without an open.
func (id StateID) Anonymous() bool {
	return id == StateID{} ||
		id.Seq == math.MaxUint32 && string(id.Other[:]) == "\xff\xff\xff\xff\xff\xff\xff\xff\xff\xff\xff\xff"
}

// ReadStateID decodes a stateid.
func ReadStateID(r *xdr.Reader) (id StateID) {
	id.Seq = r.Uint32()
	copy(id.Other[:], r.Fixed(len(id.Other)))
	return id
}

// Write encodes the stateid.
func (id StateID) Write(w *xdr.Writer) {
	w.Uint32(id.Seq)
	w.Fixed(id.Other[:])
}

// Channel holds the limits of one direction of a session. Sizes include the RPC header.
type Channel struct {
	RequestBytes, ReplyBytes, CachedBytes uint32
	Ops, Slots                            uint32
}

// ReadChannel decodes a channel's attributes, and drops those that concern RDMA.
func ReadChannel(r *xdr.Reader) Channel {
	r.Uint32() // header padding
	c := Channel{r.Uint32(), r.Uint32(), r.Uint32(), r.Uint32(), r.Uint32()}
	r.Fixed(4 * r.Count(1))
	return c
}

// Write encodes the channel's attributes.
func (c Channel) Write(w *xdr.Writer) {
	for _, v := range [...]uint32{0, c.RequestBytes, c.ReplyBytes, c.CachedBytes, c.Ops, c.Slots, 0} {
		w.Uint32(v)
	}
}
