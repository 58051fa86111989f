// Package clientcmd holds what the commands that connect to a cluster share: the choice of a
// certificate, memory defaults, and the life cycle of a gateway process.
//
//	var f clientcmd.Gateway
//	f.Add(cmd)
//	...
//	err := f.Run(cmd, bufferBytes, start)
package clientcmd
