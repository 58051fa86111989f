package kernel

import (
	"encoding/binary"
	"testing"

	gofuse "github.com/hanwen/go-fuse/v2/fuse"
)

func TestOnlyTheWriteOfAMappingIsServedAgain(t *testing.T) {
	for flags, refused := range map[uint32]bool{0: true, gofuse.WRITE_LOCKOWNER: true, gofuse.WRITE_CACHE: false} {
		in := gofuse.WriteIn{InHeader: gofuse.InHeader{Opcode: 16, Unique: uniqueResent | 2}, WriteFlags: flags}
		request, err := binary.Append(nil, binary.LittleEndian, in)
		if err != nil || mayHaveTakenEffect(request) != refused {
			t.Errorf("a resent write with the flags %#x is refused: %t (%v)", flags, !refused, err)
		}
	}
}
