package stride

const (
	// minRun is the number of consecutive writes that predict more. The kernel may split a record in
	// two.
	minRun = 3
	// runAhead is how many times its length so far a run is expected to go on.
	runAhead = 4
	// maxStride keeps predictions from overflowing.
	maxStride = 1 << 48
)

// Predictor follows the writes through one handle. Its zero value is ready.
type Predictor struct {
	off, end       uint64 // the current run of consecutive writes
	writes         int    // in it
	length, stride uint64 // of the previous run, and from there to this one
	repeated       bool   // the run before had the same
}

// Next records a write of [off, end), which must lie within a file. It returns a pattern that
// covers this write and the likely next ones, if there is one.
func (p *Predictor) Next(off, end uint64) (next Pattern, ok bool) {
	if p.writes == 0 || off != p.end {
		length, stride := p.end-p.off, off-p.off
		repeated := off > p.end && length == p.length && stride == p.stride && stride <= maxStride
		*p = Predictor{off: off, length: length, stride: stride, repeated: repeated}
	}
	p.end = end
	switch p.writes++; {
	case p.repeated && end-p.off <= p.length:
		next = Pattern{p.off, p.off + MaxRecords*p.stride, p.length, p.stride}
	case p.writes >= minRun:
		next = Pattern{Off: off, End: end + runAhead*min(end-p.off, maxStride)}
	}
	return next, next.Valid()
}
