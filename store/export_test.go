package store

// SetChapterRecords shrinks the steps of scans, so that a small device takes many.
func (s *Store) SetChapterRecords(n int) { s.scans.chapter = n }
