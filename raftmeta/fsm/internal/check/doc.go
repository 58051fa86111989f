// Package check verifies a whole state: the form of every record, and that the tables agree with
// each other and with the counters.
//
//	report, err := check.Run(state, 1<<20)
//
// A fault is an inconsistency, and goes into the report. An error means that the state could not be
// read. The checker recounts from the rows, and shares no code with the namespace operations.
//
// Tables with different sort orders are compared through tallies, which are fixed-size arrays of
// hash sums, so memory does not grow with the number of files. Only the rows in buckets that differ
// are read again.
package check
