package wal

import (
	"errors"
	"os"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/hostfs"
)

const (
	// zeroWriteBytes is the size of the writes that zero a segment. Larger writes leave large folios
	// in the page cache, and every append then has to walk all of a folio's blocks.
	zeroWriteBytes = 16 << 10
	// zeroStepBytes bounds the unsynced zeros of a preparation. A sync of the log waits for them,
	// because both files share the disk's queue and the file system's journal.
	zeroStepBytes = 1 << 20
	// maxZeroPause bounds the pause after a step, which is otherwise as long as the step's sync.
	maxZeroPause = 10 * time.Millisecond
	// prepareSlots is the number of offsets at which voters start to prepare.
	prepareSlots = 5
)

// prepareOffset returns the offset in a segment after which a node prepares the next one: between
// a half and three quarters. The voters' logs are equally long, so with a common offset, no quorum
// would escape the zeroing.
func prepareOffset(node cfs.NodeID, segmentBytes int64) int64 {
	return segmentBytes/2 + int64(node%prepareSlots)*(segmentBytes/4/(prepareSlots-1))
}

// preparation zeroes the next segment's file in the background, in steps between which the log has
// the disk to itself. Its owner must call either finish or cancel, once.
type preparation struct {
	needed   chan struct{} // closed when the log waits for the file
	canceled chan struct{}
	done     chan error
}

var errCanceled = errors.New("preparation canceled")

func startPreparation(path string, bytes int64) *preparation {
	p := &preparation{needed: make(chan struct{}), canceled: make(chan struct{}), done: make(chan error, 1)}
	go func() { p.done <- zeroInSteps(path, bytes, p.pace) }()
	return p
}

// pace syncs a step and pauses, unless the log is waiting and so has no sync to be delayed.
func (p *preparation) pace(f hostfs.File) error {
	select {
	case <-p.needed:
		return nil
	default:
	}
	start := time.Now()
	if err := hostfs.SyncData(f); err != nil {
		return err
	}
	select {
	case <-p.canceled:
		return errCanceled
	case <-p.needed:
	case <-time.After(min(time.Since(start), maxZeroPause)):
	}
	return nil
}

// finish zeroes the rest of the file at full speed, and returns when it is durable.
func (p *preparation) finish() error {
	close(p.needed)
	return <-p.done
}

// cancel stops after the current step. Open removes the incomplete file.
func (p *preparation) cancel() error {
	close(p.canceled)
	if err := <-p.done; !errors.Is(err, errCanceled) {
		return err
	}
	return nil
}

// zeroFile makes a file of n zero bytes, written and synced: an append that
// neither extends a file nor allocates blocks is a third cheaper to sync.
func zeroFile(path string, n int64) error {
	return zeroInSteps(path, n, func(hostfs.File) error { return nil })
}

// zeroInSteps is like zeroFile, and calls between after each zeroStepBytes but the last.
func zeroInSteps(path string, n int64, between func(hostfs.File) error) error {
	f, err := hostfs.OpenFile(path, os.O_CREATE|os.O_TRUNC|os.O_WRONLY, 0o600)
	if err != nil {
		return err
	}
	zeros := make([]byte, zeroWriteBytes)
	for off := int64(0); off < n && err == nil; off += zeroWriteBytes {
		if off > 0 && off%zeroStepBytes == 0 {
			err = between(f)
		}
		if err == nil {
			_, err = f.Write(zeros[:min(n-off, zeroWriteBytes)])
		}
	}
	if err == nil {
		err = f.Sync()
	}
	return errors.Join(err, f.Close())
}
