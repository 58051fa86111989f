package bpf

import (
	"fmt"
	"strings"

	"github.com/cilium/ebpf/btf"

	"github.com/claudefs/claudefs/cfs"
)

// Series is what is timed, or only counted.
type Series uint32

// The series. Their numbers are those of the programs.
const (
	// Block is the time of a block request from the driver's taking it to its end, whoever
	// asked for it. Op is what it does, Object the disk, SizeBytes how much.
	Block = Series(traceSeriesBLOCK)
	// Uring is the time of an io_uring entry from submission to completion. Op is its
	// opcode, Object the ring.
	Uring = Series(traceSeriesURING)
	// Fuse is the time of a request of the kernel to a mount's process. Op is its opcode,
	// Object the connection: the device number of the mount, as in /proc/self/mountinfo.
	Fuse = Series(traceSeriesFUSE)
	// Sync is the time of fsync(2) and fdatasync(2), on amd64 only. Object is the file's
	// directory: "wal" is the Raft log.
	Sync = Series(traceSeriesSYNC)
	// RunQueue is the time for which a thread could run and had no processor.
	RunQueue = Series(traceSeriesRUN_QUEUE)
	// OffCPU is the time for which a thread waited. Op is how: "sleep", or [DiskSleep].
	OffCPU = Series(traceSeriesOFF_CPU)
	// SendStall is the time from a TCP socket's refusal of bytes, its buffer full, to its taking some again.
	SendStall = Series(traceSeriesSEND_STALL)
	// Retransmit counts the TCP segments that were sent again. They take no time.
	Retransmit = Series(traceSeriesRETRANSMIT)
)

// DiskSleep is a wait that no signal ends, as for a disk.
const DiskSleep = "disk"

// seriesNames are for people and JSON.
var seriesNames = map[Series]string{
	Block: "block", Uring: "io_uring", Fuse: "fuse", Sync: "sync", RunQueue: "run queue",
	OffCPU: "off cpu", SendStall: "send stall", Retransmit: "retransmit",
}

// String is the series' name.
func (s Series) String() string {
	if name, ok := seriesNames[s]; ok {
		return name
	}
	return fmt.Sprintf("series %d", uint32(s))
}

// MarshalText is the series' name.
func (s Series) MarshalText() ([]byte, error) { return []byte(s.String()), nil }

// UnmarshalText takes a series' name.
func (s *Series) UnmarshalText(text []byte) error {
	for series, name := range seriesNames {
		if name == string(text) {
			*s = series
			return nil
		}
	}
	return cfs.Errorf("parse series", cfs.Invalid, "unknown series %q", text)
}

// names are those of operations, by their numbers.
type names map[Series]map[uint32]string

// namesOf takes from the kernel's types what it calls its operations: it may have more than we know.
func namesOf(kernel *btf.Spec) names {
	all := names{
		Sync:   {0: "fsync", 1: "fdatasync"},
		OffCPU: {0: "sleep", 1: DiskSleep},
	}
	for _, e := range []struct {
		series       Series
		enum, prefix string
	}{
		{Block, "req_op", "REQ_OP_"},
		{Uring, "io_uring_op", "IORING_OP_"},
		{Fuse, "fuse_opcode", "FUSE_"},
	} {
		all[e.series] = map[uint32]string{}
		var enum *btf.Enum
		if kernel.TypeByName(e.enum, &enum) != nil {
			continue // it is in a module: numbers say it too
		}
		for _, v := range enum.Values {
			all[e.series][uint32(v.Value)] = strings.ToLower(strings.TrimPrefix(v.Name, e.prefix))
		}
	}
	return all
}

// of is the name of an operation of a series, "" where there is but one.
func (n names) of(s Series, op uint32) string {
	ops, several := n[s]
	if name, ok := ops[op]; ok || !several {
		return name
	}
	return fmt.Sprintf("op %d", op)
}
