package ceiling

import (
	"fmt"
	"os"
	"runtime"
	"unsafe"

	"golang.org/x/sys/unix"
)

// maxBatchReads limits the blocks of an opReadBatch.
const maxBatchReads = 64

// iocb is struct iocb of linux/aio_abi.h. Its zero opcode is IOCB_CMD_PREAD.
type iocb struct {
	_                   [20]byte
	fd                  uint32
	buf, length, offset uint64
	_                   [16]byte
}

// ioEvent is struct io_event.
type ioEvent struct {
	_      [2]uint64
	result int64
	_      int64
}

// batchReader reads several blocks at a time with Linux AIO. The zero value is ready to use.
type batchReader struct {
	context uintptr // created by the first read
	iocbs   [maxBatchReads]iocb
	list    [maxBatchReads]*iocb
	events  [maxBatchReads]ioEvent
}

// read serves the encoded requests in the payload of buf, which it replaces with their blocks.
func (b *batchReader) read(n *node, buf buffer, length uint32) ([]byte, error) {
	count := int(length / headerBytes)
	if length%headerBytes != 0 || count > maxBatchReads {
		return nil, fmt.Errorf("invalid batch of %d bytes", length)
	}
	data := buf.payload(uint32(count) * BlockBytes) // outside the Go heap, so it does not move
	for i := range count {
		r, err := decodeRequest(data[i*headerBytes:], n.DeviceBytes)
		if err != nil {
			return nil, err
		}
		b.iocbs[i] = iocb{
			fd: uint32(n.devices[r.device].Fd()), offset: uint64(r.offset),
			buf: uint64(uintptr(unsafe.Pointer(&data[i*BlockBytes]))), length: BlockBytes,
		}
		b.list[i] = &b.iocbs[i]
	}
	if b.context == 0 {
		if _, _, errno := unix.Syscall(unix.SYS_IO_SETUP, maxBatchReads, uintptr(unsafe.Pointer(&b.context)), 0); errno != 0 {
			return nil, os.NewSyscallError("io_setup", errno)
		}
	}
	return data, b.submitAndWait(count)
}

func (b *batchReader) submitAndWait(count int) error {
	defer runtime.KeepAlive(b)
	for done := 0; done < count; {
		n, _, errno := unix.Syscall(unix.SYS_IO_SUBMIT, b.context, uintptr(count-done), uintptr(unsafe.Pointer(&b.list[done])))
		if errno != 0 {
			return os.NewSyscallError("io_submit", errno)
		}
		done += int(n)
	}
	for done := 0; done < count; {
		left := uintptr(count - done)
		n, _, errno := unix.Syscall6(unix.SYS_IO_GETEVENTS, b.context, left, left, uintptr(unsafe.Pointer(&b.events[done])), 0, 0)
		if errno == 0 {
			done += int(n)
		} else if errno != unix.EINTR {
			return os.NewSyscallError("io_getevents", errno)
		}
	}
	for _, e := range b.events[:count] {
		if e.result != BlockBytes {
			return fmt.Errorf("read a block: got the result %d, want %d", e.result, BlockBytes)
		}
	}
	return nil
}

// close waits for the reads in flight.
func (b *batchReader) close() {
	if b.context != 0 {
		_, _, _ = unix.Syscall(unix.SYS_IO_DESTROY, b.context, 0, 0) // fails only for an invalid context
	}
}
