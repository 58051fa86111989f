// Package sites tests replication between two sites.
package sites
