// Package proto holds the numbers and the small types of NFSv4.1 (RFC 8881) that the server, its
// state table and the test client share.
package proto
