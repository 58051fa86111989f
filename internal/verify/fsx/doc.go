// Package fsx runs random operations on one file, through one mount or several, and compares every
// read with a model in memory. Each written word encodes its operation and offset, so an error says
// where a wrong byte came from.
//
// Direct I/O is not aligned, so most local file systems reject it.
package fsx
