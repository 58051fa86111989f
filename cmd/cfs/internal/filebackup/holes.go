package filebackup

import "container/heap"

const (
	// DefaultMaxHoleBytes is the default of CreateOptions.MaxHoleBytes. restic reads holes like data,
	// although they cost their owner nothing.
	DefaultMaxHoleBytes = 256 << 30
	// minHoleBytes is the least that counts in a file. It bounds the files that a budget remembers.
	minHoleBytes = 1 << 20
)

// sparseFile is one name of a file with holes.
type sparseFile struct {
	skippedFile
	size, holeBytes uint64
}

// holeBudget limits the holes that a backup reads for each owner. A limit for each file would let
// a user stall the backup with many files.
type holeBudget struct {
	maxBytes uint64 // 0 for no limit
	owners   map[uint32]*sparseFiles
}

// add admits a file. If its owner is then over the limit, add evicts the owner's file with the most
// holes, and returns it.
func (b *holeBudget) add(owner uint32, f sparseFile) (evicted sparseFile, ok bool) {
	if b.owners == nil {
		b.owners = map[uint32]*sparseFiles{}
	}
	files := b.owners[owner]
	if files == nil {
		files = new(sparseFiles)
		b.owners[owner] = files
	}
	// Sizes are below 2^63, and so is the limit. The sum cannot overflow.
	if heap.Push(files, f); files.holeBytes <= b.maxBytes {
		return sparseFile{}, false
	}
	return heap.Pop(files).(sparseFile), true
}

// counts reports whether a file with so many holes must be added.
func (b *holeBudget) counts(holeBytes uint64) bool {
	return b.maxBytes > 0 && (holeBytes >= minHoleBytes || holeBytes > b.maxBytes)
}

// sparseFiles is a heap with the most holes at the top.
type sparseFiles struct {
	files     []sparseFile
	holeBytes uint64
}

// Len implements heap.Interface.
func (s *sparseFiles) Len() int { return len(s.files) }

// Less implements heap.Interface.
func (s *sparseFiles) Less(i, j int) bool { return s.files[i].holeBytes > s.files[j].holeBytes }

// Swap implements heap.Interface.
func (s *sparseFiles) Swap(i, j int) { s.files[i], s.files[j] = s.files[j], s.files[i] }

// Push implements heap.Interface.
func (s *sparseFiles) Push(x any) {
	f := x.(sparseFile)
	s.files, s.holeBytes = append(s.files, f), s.holeBytes+f.holeBytes
}

// Pop implements heap.Interface.
func (s *sparseFiles) Pop() any {
	f := s.files[len(s.files)-1]
	s.files, s.holeBytes = s.files[:len(s.files)-1], s.holeBytes-f.holeBytes
	return f
}
