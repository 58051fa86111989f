package admission

import (
	"google.golang.org/protobuf/encoding/protowire"

	"github.com/claudefs/claudefs/cfs"
)

// Class selects the lane of a command.
type Class uint8

// The classes.
const (
	// Normal is the work of applications.
	Normal Class = iota
	// Urgent commands give up something that other clients may be waiting for.
	Urgent
	// Background commands have no application waiting for them.
	Background
	classes
)

// Flow identifies the sender of commands. It includes the key of the connection, because the
// session has not been checked yet, and a client must not be able to use up another's share.
type Flow struct {
	Session cfs.SessionID
	Key     string
}

// Request describes a command.
type Request struct {
	Flow  Flow
	Seq   uint64 // orders the commands of a flow, so that a retry regains its place
	Class Class
	Kind  cfs.OpKind // of the last operation
	Rows  int        // the estimated cost
	Bytes int        // the memory that it holds while it waits
}

// Typical costs, from BenchmarkLargestCommand in package raftmeta.
const (
	commandRows = 32
	opRows      = 24
	extentRows  = 16
	// bytesPerRow is how much inline data takes as long to log and to store as a row.
	bytesPerRow = 128
)

// The numbers of the fields of wirepb.Command and wirepb.Op that Describe reads.
const (
	fieldSession = 1
	fieldSeq     = 2
	fieldOps     = 9

	fieldKind    = 1
	fieldFlags   = 8
	fieldMask    = 9
	fieldExtents = 11
	fieldExpect  = 12
)

// Describe returns the request for an encoded wirepb.Command from a peer with the given key. It
// allocates nothing. It ignores malformed input, which the decoder rejects later.
func Describe(body []byte, key string) Request {
	r := Request{Flow: Flow{Key: key}, Class: Urgent, Rows: commandRows + len(body)/bytesPerRow, Bytes: len(body)}
	first := true
	eachField(body, func(field protowire.Number, number uint64, message []byte) {
		switch {
		case field == fieldSession && message == nil:
			r.Flow.Session = cfs.SessionID(number)
		case field == fieldSeq && message == nil:
			r.Seq = number
		case field == fieldOps && message != nil:
			kind, class, rows := describeOp(message)
			if !first && class != r.Class {
				class = Normal
			}
			r.Kind, r.Class, r.Rows, first = kind, class, r.Rows+rows, false
		}
	})
	return r
}

func describeOp(op []byte) (k cfs.OpKind, class Class, rows int) {
	var kind, flags, mask uint64
	rows = opRows
	eachField(op, func(field protowire.Number, number uint64, _ []byte) {
		switch field {
		case fieldKind:
			kind = number
		case fieldFlags:
			flags = number
		case fieldMask:
			mask = number
		case fieldExtents, fieldExpect:
			rows += extentRows
		}
	})
	k = cfs.OpKind(kind)
	switch {
	case k == cfs.OpSurrender, k == cfs.OpLock && uint32(flags)&cfs.LockReturn != 0:
		return k, Urgent, rows
	case k == cfs.OpSetAttr && mask == uint64(cfs.SetRelatime):
		return k, Background, rows
	}
	return k, Normal, rows
}

// eachField calls fn with the varint and the length-delimited fields of a message. The last
// argument is nil for a varint.
func eachField(b []byte, fn func(field protowire.Number, number uint64, message []byte)) {
	for len(b) > 0 {
		field, typ, size := protowire.ConsumeTag(b)
		if size < 0 {
			return
		}
		b = b[size:]
		size = protowire.ConsumeFieldValue(field, typ, b)
		switch {
		case size < 0:
			return
		case typ == protowire.VarintType:
			number, _ := protowire.ConsumeVarint(b)
			fn(field, number, nil)
		case typ == protowire.BytesType:
			message, _ := protowire.ConsumeBytes(b)
			fn(field, 0, message)
		}
		b = b[size:]
	}
}
