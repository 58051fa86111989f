package passthrough

import (
	"bytes"
	"context"
	"iter"
	"os"
)

// Dense stores, such as those to an array of small integers, leave many short runs of changed
// bytes, and each would become an extent. So if a block has more than maxExactRuns, runs that are
// at most maxGapBytes apart are written together.
const (
	maxExactRuns = 16
	maxGapBytes  = 63
)

// differences returns the start and end of each run in which a and b, of equal length, differ. A
// run includes gaps of up to gapBytes equal bytes.
func differences(a, b []byte, gapBytes int) iter.Seq2[int, int] {
	const stride = 64
	return func(yield func(start, end int) bool) {
		for at := 0; ; {
			for at+stride <= len(a) && bytes.Equal(a[at:at+stride], b[at:at+stride]) {
				at += stride
			}
			for at < len(a) && a[at] == b[at] {
				at++
			}
			if at == len(a) {
				return
			}
			start, end := at, at+1
			for probe := min(end+gapBytes, len(a)-1); probe >= end; probe-- {
				if a[probe] != b[probe] {
					end = probe + 1
					probe = min(end+gapBytes+1, len(a))
				}
			}
			if at = end; !yield(start, end) {
				return
			}
		}
	}
}

// overlayChanges copies to dst the bytes in which local differs from base.
func overlayChanges(dst, local, base []byte) {
	for i, b := range local {
		if b != base[i] {
			dst[i] = b
		}
	}
}

// pushChanged writes to the cluster and the shadow the stores in a block at off. local is the block
// of the backing file, and base that of the shadow. The caller holds p.order.
func (p *pin) pushChanged(ctx context.Context, shadow *os.File, local, base []byte, off uint64) error {
	runs, gapBytes := 0, 0
	for range differences(local, base, 0) {
		if runs++; runs > maxExactRuns {
			gapBytes = maxGapBytes
			break
		}
	}
	if runs == 0 {
		return nil
	}
	if err := p.openWriter(p.deferred(ctx, 0)); err != nil {
		return err
	}
	for start, end := range differences(local, base, gapBytes) {
		at := off + uint64(start)
		if err := p.pushStores(ctx, local[start:end], base[start:end], at, gapBytes > 0); err != nil {
			return err
		}
		if _, err := shadow.WriteAt(local[start:end], int64(at)); err != nil {
			return err
		}
	}
	return nil
}

// pushStores writes one run. If another mount has changed the file, the gaps in the run get the
// cluster's bytes, and stores past the end of the file are dropped.
func (p *pin) pushStores(ctx context.Context, local, base []byte, off uint64, hasGaps bool) error {
	v, current, err := p.current(ctx)
	switch {
	case err != nil:
		return err
	case current:
		return p.pushRun(ctx, local, off, 0)
	case off >= v.sizeBytes:
		return nil
	}
	run := local[:min(uint64(len(local)), v.sizeBytes-off)]
	if hasGaps {
		run = make([]byte, len(run))
		if _, err := p.writer.Read(ctx, run, off); err != nil {
			return err
		}
		overlayChanges(run, local[:len(run)], base)
	}
	return p.pushRun(ctx, run, off, 0)
}
