package kernel

import (
	"math/bits"
	"sync"
)

const (
	// replyOffset makes the data of a READ's reply start at a cache line.
	replyOffset = 64 - outHeaderBytes
	// replyClasses is the number of reply buffer sizes: 4 KiB of data, doubling up to 2 MiB.
	replyClasses = 10
)

// replyPool holds the idle reply buffers of a Dev.
type replyPool [replyClasses]sync.Pool // *[]byte

// replyBuffer is a buffer from a replyPool.
type replyBuffer struct {
	mem   *[]byte
	class int
}

// get returns a buffer for a reply with dataBytes after its fixed part.
func (p *replyPool) get(dataBytes int) replyBuffer {
	class := min(bits.Len(uint(max(dataBytes, 1)-1)/gofuseBlock), replyClasses-1)
	mem, ok := p[class].Get().(*[]byte)
	if !ok {
		mem = new(make([]byte, gofuseBlock<<class+gofuseBlock))
	}
	return replyBuffer{mem, class}
}

func (p *replyPool) put(b replyBuffer) { p[b.class].Put(b.mem) }

func (b replyBuffer) bytes() []byte { return (*b.mem)[replyOffset:] }
