package handover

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

// sampleState has a record of each kind, with a different value in each field.
func sampleState() *State {
	s := &State{
		Header: Header{DevMajor: 1, DevMinor: 2, LastFile: 30, LastDir: 40},
		DevState: kernel.DevState{
			InitRequest: make([]byte, 56), InitReply: make([]byte, 52),
			Locks: make([][kernel.LockRequestBytes]byte, 1),
		},
		Files: []File{{
			Handle: 3, File: ClientFile{4, 5, 6, 7, 8, 9}, Other: ClientFile{4, 10, 11, 12, 13, 14},
			OpenedNS: 15, NamesNS: 16, Flags: 17, Owners: 2, Mode: kernel.IOPassed, Write: true,
		}},
		Owners: []Owner{{18, false}, {19, true}},
		Dirs:   []Dir{{20, 21, 22}},
		Pins: []Pin{{
			Key:    filecache.Key{Ino: 4, Gen: 23, BornNS: 24, WrittenNS: 25, SizeBytes: 26},
			Writer: ClientFile{4, 27, 28, 29, 31, 32}, OpenedNS: 33, LocalSinceNS: 34, FloorNS: 35,
			PushedNS: 36, Seed: 37, Sums: 1, BackingID: 38, Changed: true, Capable: true, Written: true,
		}},
		Sums: []uint64{39},
	}
	s.InitRequest[opcodeAt], s.Locks[0][opcodeAt] = opcodeInit, opcodeSetLkw
	return s
}

// TestStateFormat fails if version 1 changes. Running daemons send it to every later release.
func TestStateFormat(t *testing.T) {
	want := sampleState()
	recorded, err := os.ReadFile("testdata/handover-v1.bin")
	check(t, err)
	if !bytes.Equal(want.Encode(), recorded) {
		t.Error("the encoding differs from the recorded one")
	}
	got, err := Decode(recorded)
	if check(t, err); !reflect.DeepEqual(got, want) {
		t.Errorf("decoded %+v, want %+v", got, want)
	}
}

func TestInvalidStateIsRefused(t *testing.T) {
	edited := func(edit func(*State)) []byte {
		s := sampleState()
		edit(s)
		return s.Encode()
	}
	patched := func(at int, v uint32) []byte {
		b := sampleState().Encode()
		binary.LittleEndian.PutUint32(b[at:], v)
		return b
	}
	valid := sampleState().Encode()
	for want, state := range map[string][]byte{
		"invalid header":             patched(0, 0),
		"has version 2":              patched(8, 2),
		"too many bytes of the INIT": patched(binary.Size(Header{}), 1<<31),
		"trailing bytes":             append(valid[:len(valid):len(valid)], 0),
		"invalid file handle 3":      edited(func(s *State) { s.Pins[0].Key.Ino++ }),
		"invalid directory handle":   edited(func(s *State) { s.Dirs = append(s.Dirs, s.Dirs[0]) }),
		"do not match their files":   edited(func(s *State) { s.Owners = nil }),
		"has opcode 0":               edited(func(s *State) { s.Locks[0][opcodeAt] = 0 }),
		"INIT is too short":          edited(func(s *State) { s.InitReply = nil }),
	} {
		if _, err := Decode(state); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want an error with %q", err, want)
		}
	}
	for n := range valid {
		if _, err := Decode(valid[:n]); err == nil {
			t.Fatalf("accepted the first %d of %d bytes", n, len(valid))
		}
	}
}

func FuzzDecode(f *testing.F) {
	f.Add(sampleState().Encode())
	f.Fuzz(func(t *testing.T, b []byte) {
		s, err := Decode(b)
		if err != nil {
			return
		}
		again, err := Decode(s.Encode())
		if check(t, err); !reflect.DeepEqual(s, again) {
			t.Fatalf("%+v became %+v", s, again)
		}
	})
}
