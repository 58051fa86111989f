// Package nfs tests the NFS gateway on a cluster of processes.
package nfs
