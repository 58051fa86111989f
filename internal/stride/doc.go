// Package stride describes the bytes of a file that a range lease covers: records of one length at
// a fixed distance, as one rank of a parallel job writes them.
package stride
