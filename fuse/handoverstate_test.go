package fuse

import (
	"bytes"
	"encoding/binary"
	"os"
	"reflect"
	"strings"
	"testing"

	"github.com/claudefs/claudefs/fuse/filecache"
	"github.com/claudefs/claudefs/fuse/internal/kernel"
)

const opcodeAt, opcodeInit, opcodeSetLkw = 4, 26, 33 // of linux/fuse.h

// sampleHandover has a record of each kind, with a different value in each field.
func sampleHandover() *handoverState {
	s := &handoverState{
		handoverHeader: handoverHeader{DevMajor: 1, DevMinor: 2, LastFile: 30, LastDir: 40},
		DevState: kernel.DevState{
			InitRequest: make([]byte, 56), InitReply: make([]byte, 52),
			Locks: make([][kernel.LockRequestBytes]byte, 1),
		},
		files: []fileRecord{{
			Handle: 3, File: clientRecord{4, 5, 6, 7, 8, 9}, Other: clientRecord{4, 10, 11, 12, 13, 14},
			OpenedNS: 15, NamesNS: 16, Flags: 17, Owners: 2, Mode: ioPassed, Write: true,
		}},
		owners: []ownerRecord{{18, false}, {19, true}},
		dirs:   []dirRecord{{20, 21, 22}},
		pins: []pinRecord{{
			Key:    filecache.Key{Ino: 4, Gen: 23, BornNS: 24, WrittenNS: 25, SizeBytes: 26},
			Writer: clientRecord{4, 27, 28, 29, 31, 32}, OpenedNS: 33, LocalSinceNS: 34, FloorNS: 35,
			PushedNS: 36, Seed: 37, Sums: 1, BackingID: 38, Changed: true, Capable: true, Written: true,
		}},
		sums: []uint64{39},
	}
	s.InitRequest[opcodeAt], s.Locks[0][opcodeAt] = opcodeInit, opcodeSetLkw
	return s
}

// TestHandoverFormat fails if version 1 changes. Running daemons send it to every later release.
func TestHandoverFormat(t *testing.T) {
	want := sampleHandover()
	recorded, err := os.ReadFile("testdata/handover-v1.bin")
	check(t, err)
	if !bytes.Equal(want.encode(), recorded) {
		t.Error("the encoding differs from the recorded one")
	}
	got, err := decodeHandover(recorded)
	if check(t, err); !reflect.DeepEqual(got, want) {
		t.Errorf("decoded %+v, want %+v", got, want)
	}
	const xxh64OfNothing = 0xef46db3751d8e999
	if got := new(sums).sum(nil); got != xxh64OfNothing {
		t.Errorf("the block hash has changed: %#x", got)
	}
}

func TestInvalidHandoverIsRefused(t *testing.T) {
	edited := func(edit func(*handoverState)) []byte {
		s := sampleHandover()
		edit(s)
		return s.encode()
	}
	patched := func(at int, v uint32) []byte {
		b := sampleHandover().encode()
		binary.LittleEndian.PutUint32(b[at:], v)
		return b
	}
	valid := sampleHandover().encode()
	for want, state := range map[string][]byte{
		"invalid header":             patched(0, 0),
		"has version 2":              patched(8, 2),
		"too many bytes of the INIT": patched(binary.Size(handoverHeader{}), 1<<31),
		"trailing bytes":             append(valid[:len(valid):len(valid)], 0),
		"invalid file handle 3":      edited(func(s *handoverState) { s.pins[0].Key.Ino++ }),
		"invalid directory handle":   edited(func(s *handoverState) { s.dirs = append(s.dirs, s.dirs[0]) }),
		"do not match their files":   edited(func(s *handoverState) { s.owners = nil }),
		"has opcode 0":               edited(func(s *handoverState) { s.Locks[0][opcodeAt] = 0 }),
		"INIT is too short":          edited(func(s *handoverState) { s.InitReply = nil }),
	} {
		if _, err := decodeHandover(state); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want an error with %q", err, want)
		}
	}
	for n := range valid {
		if _, err := decodeHandover(valid[:n]); err == nil {
			t.Fatalf("accepted the first %d of %d bytes", n, len(valid))
		}
	}
}

func FuzzDecodeHandover(f *testing.F) {
	f.Add(sampleHandover().encode())
	f.Fuzz(func(t *testing.T, b []byte) {
		s, err := decodeHandover(b)
		if err != nil {
			return
		}
		again, err := decodeHandover(s.encode())
		if check(t, err); !reflect.DeepEqual(s, again) {
			t.Fatalf("%+v became %+v", s, again)
		}
	})
}
