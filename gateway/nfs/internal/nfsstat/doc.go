// Package nfsstat defines the statuses of NFSv3, NFSv4 and MOUNT, which share one set of numbers,
// and translates errors into them.
package nfsstat
