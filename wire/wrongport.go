package wire

import (
	"encoding/binary"
	"errors"
)

// errNotClaudeFS means that another service, such as the metrics endpoint, responded to a dial.
var errNotClaudeFS = errors.New("the service on this port is not a ClaudeFS server; check the port (the default is 9400)")

// isForeign reports whether the first bytes from a peer rule out that they start a frame.
func isForeign(first []byte) bool {
	return len(first) >= offVersion && binary.LittleEndian.Uint32(first[offMagic:]) != frameMagic
}
