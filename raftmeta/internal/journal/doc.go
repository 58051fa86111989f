// Package journal serves the change journal, the state machine's list of namespace changes.
//
// A consumer is a named reader, for which the state machine retains changes until it acknowledges
// them. A reader long-polls from a log index:
//
//	s := journal.New(log, leader)
//	text, err := s.AddConsumer(ctx, "indexer")
//	page, err := s.Read(ctx, &cfs.Query{Kind: cfs.QueryJournal, Index: next, WaitMS: 1000})
package journal
