// Package admin tests administration: membership, recovery, backups, snapshots, TLS and monitoring.
package admin
