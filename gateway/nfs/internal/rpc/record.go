package rpc

import (
	"bufio"
	"encoding/binary"
	"errors"
	"io"
)

// On a stream, a message is a record of one or more fragments. Each begins with a mark that holds
// its length and whether it is the last one.
const (
	markBytes    = 4
	lastFragment = 1 << 31
)

var (
	errRecordTooLarge = errors.New("record exceeds the size limit")
	errNotRPC         = errors.New("record is not an RPC message")
)

// setMark makes a record of a message that follows room for the mark.
func setMark(record []byte) {
	binary.BigEndian.PutUint32(record, lastFragment|uint32(len(record)-markBytes))
}

// recordReader reads the records of a stream.
type recordReader struct {
	r     *bufio.Reader
	left  int  // unread bytes of the current fragment
	last  bool // the current fragment ends the record
	total int  // bytes in the record's fragments so far
}

// next starts the next record. The previous one must have been read to its end.
func (rr *recordReader) next() error {
	rr.total = 0
	return rr.nextFragment()
}

func (rr *recordReader) nextFragment() error {
	p, err := rr.r.Peek(markBytes)
	if err != nil {
		return err
	}
	mark := binary.BigEndian.Uint32(p)
	rr.left, rr.last = int(mark&^lastFragment), mark&lastFragment != 0
	if rr.left > MaxRecord-rr.total {
		return errRecordTooLarge
	}
	rr.total += rr.left
	_, err = rr.r.Discard(markBytes)
	return err
}

// bound returns an upper bound of the record's length.
func (rr *recordReader) bound() int {
	if rr.last {
		return rr.total
	}
	return MaxRecord
}

// read reads until p is full or the record ends.
func (rr *recordReader) read(p []byte) (n int, err error) {
	for err == nil && (rr.left > 0 || !rr.last) {
		if rr.left == 0 {
			err = rr.nextFragment()
			continue
		}
		if n == len(p) {
			break
		}
		var m int
		m, err = io.ReadFull(rr.r, p[n:min(n+rr.left, len(p))])
		n, rr.left = n+m, rr.left-m
	}
	return n, err
}

// discard skips the rest of the record.
func (rr *recordReader) discard() error {
	for {
		if _, err := rr.r.Discard(rr.left); err != nil || rr.last {
			return err
		}
		if err := rr.nextFragment(); err != nil {
			return err
		}
	}
}
