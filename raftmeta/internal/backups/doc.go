// Package backups is the leader's service that streams metadata backups.
//
// A stream is one backup in transit. Its reader, which is "cfs admin backup" or a server with a
// schedule, fetches the file in numbered pieces and confirms when it is durable. A backup's record
// in the state keeps its file data from being reclaimed. The record is sealed once the leader has
// its view of the state, and complete after the reader's confirmation.
//
// The leader creates one Service for each term:
//
//	s := backups.New(log, cfg)
//	go s.Run(ctx)                       // produces the streams
//	reply, err := s.Serve(ctx, request) // answers a reader
//
// Run takes one backup at a time. In between, it drops the records that were never completed.
package backups
