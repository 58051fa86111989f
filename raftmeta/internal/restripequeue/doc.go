// Package restripequeue tells the restriper where to look. It lives in the leader's memory.
//
// The queue has the files that have changed. The restriper goes through it often, whatever else it
// does.
//
// A sweep reads all files, which takes days in a large cluster. One is needed after an event that
// can affect any file: a new leader or map, a deleted snapshot or backup, a stripe that other
// files have left sparse, or too much inline data. It also is while space is short or groups must
// be emptied. The leader stores the position of a long sweep, and that of a scan for relocations,
// so both resume after an error or an election.
package restripequeue
