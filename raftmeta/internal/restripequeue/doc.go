// Package restripequeue remembers which files may have become worth restriping, so that a pass need
// not read the others. The queue lives in the leader's memory.
//
// A pass reads all files after an event that can affect any: a new leader or map, a deleted
// snapshot or backup, or a stripe that other files have left sparse. It also does while space is
// short or groups must be emptied.
package restripequeue
