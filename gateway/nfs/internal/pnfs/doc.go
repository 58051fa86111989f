// Package pnfs holds the parts of pNFS that are specific to flexible file layouts (RFC 8435).
//
// Every gateway of a cluster is a data server, which clients reach with NFSv3. The metadata server
// picks one from Devices with Place, and puts a Capability into the layout as the file's handle.
// The data server admits the handle with a Checker, and shares no other state with the metadata
// server.
package pnfs
