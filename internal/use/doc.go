// Package use names the gaps in the record of which files are in use.
//
// Clients record reads as access times. A gap is a time at which a client could have read the files
// below a directory without that. The cluster stores the latest gap for each reason and directory,
// and a purge refuses to delete while one is younger than its age limit. Outages are the times
// in which no file could be used.
package use
