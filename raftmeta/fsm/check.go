package fsm

import "github.com/claudefs/claudefs/raftmeta/fsm/internal/check"

// checkBatch is how many suspect inodes or stripes Check recounts in one pass.
const checkBatch = 1 << 20

// CheckReport is the result of Check.
type CheckReport = check.Report

// Check recounts a whole state: entries against inodes, extents against the stripe table, both
// against the counters, and the form of every record. A fault is part of the report; an error means
// that the state cannot be read.
//
// It reads each row of a sound state about once, mostly in key order, and its memory does not grow
// with the number of files. It reads tables that disagree again to name the rows. If millions of
// rows are damaged, the number of faults is a lower bound.
func Check(r Reader) (*check.Report, error) { return check.Run(r, checkBatch) }
