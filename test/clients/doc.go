// Package clients runs the usual client of every front end against one cluster of real processes,
// and records what each sees in an election, in an outage and under overload. Run it with
// "make patience".
package clients
