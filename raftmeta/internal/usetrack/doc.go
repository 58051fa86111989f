// Package usetrack follows which clients record their reads, and which serve snapshots.
//
// The leader creates a Tracker for each term, and passes it the sessions' heartbeats. The Tracker
// stores the gaps that package use defines. It commits them in the background, and before a session
// ends or a purge relies on them.
package usetrack
