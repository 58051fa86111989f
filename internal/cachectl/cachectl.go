package cachectl

import "encoding/binary"

const (
	// MinFileBytes is the size below which a file is not cached.
	MinFileBytes = 64 << 10
	// BlockBytes is the unit in which a cached file counts against the cache's limit.
	BlockBytes = 4 << 10
)

// NestedDir is the subdirectory of a cache directory that may hold the caches of other mounts.
const NestedDir = "generations"

// Command is an ioctl request number.
type Command uint32

// ReplyBytes is the encoded size of a Reply.
const ReplyBytes = 40

// base is _IOR(0xCF, 0, ReplyBytes).
const base = 2<<30 | ReplyBytes<<16 | 0xCF<<8

const (
	// Status changes nothing.
	Status Command = base + 0x41 + iota
	// Warm fetches a few more MiB. The caller repeats it while the state is Partial. It fails with
	// EBUSY if the file is being modified, and with ENOSPC if the cache or its disk is full.
	Warm
	// Drop removes the file's copy. Only the file's owner and root may use it.
	Drop
)

// Valid reports whether c is one of the commands.
func (c Command) Valid() bool { return c >= Status && c <= Drop }

// State is the state of a file in the cache, or the reason why the mount caches no files.
type State uint64

// The states. Their numbers are part of the protocol.
const (
	Absent   State = iota // the current version is not cached
	Partial               // the file is being cached
	Cached                // the current version is cached
	Small                 // the file is too small to gain from the cache
	TooLarge              // the file is larger than the cache
	NoCache               // the mount has no cache directory
	Disabled              // an older daemon cannot use its cache directory without passthrough
)

// String returns the state's name in the output of "cfs cache".
func (s State) String() string {
	names := [...]string{"absent", "partial", "cached", "small", "too-large", "no-cache", "disabled"}
	if s >= State(len(names)) {
		return "unknown"
	}
	return names[s]
}

// Reply is the result of every request.
type Reply struct {
	State                  State
	SizeBytes, CachedBytes uint64 // of the file
	UsedBytes, LimitBytes  uint64 // of the cache
}

// Encode writes r to b, which must have ReplyBytes bytes.
func (r Reply) Encode(b []byte) {
	for i, v := range []uint64{uint64(r.State), r.SizeBytes, r.CachedBytes, r.UsedBytes, r.LimitBytes} {
		binary.LittleEndian.PutUint64(b[8*i:], v)
	}
}

func decode(b *[ReplyBytes]byte) Reply {
	field := func(i int) uint64 { return binary.LittleEndian.Uint64(b[8*i:]) }
	return Reply{State(field(0)), field(1), field(2), field(3), field(4)}
}
