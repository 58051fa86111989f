// Package conn is the connection to a cluster that packages admin and fsck share. It sends requests
// to the leader or to single servers, and fetches and polls the cluster's [State].
//
// An admin.Client is a [Conn] under another name, so fsck converts the pointer instead of admin
// exporting raw protocol calls.
package conn
