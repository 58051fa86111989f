package cfs

// KeyID identifies a key that stripes are encrypted with. 0 means plain text.
type KeyID uint32

// The limits of data keys.
const (
	MaxDataKeys     = 256
	MaxDataKeyBytes = 1024
)

// DataKey is a key that stripes are encrypted with. It is deleted once it is neither the current
// key nor that of any placement group.
type DataKey struct {
	ID        KeyID
	Secret    []byte // opaque to the state machine
	CreatedNS int64
}

// Encryption says how new stripes are encrypted.
type Encryption struct {
	// Key is the key of all writable groups.
	Key KeyID
	// FirstGroup is the lowest ID of a group that may be writable. A recovery raises it, so that new
	// stripes never share a group or a key stream with those of another history.
	FirstGroup PGID
	// ReserveBytes is the free space, in bytes of file data, that the rotation to Key leaves to users.
	// It is fixed when the rotation begins. It is 0 if it was not recorded (LevelContainment).
	ReserveBytes uint64
}

// MayWrite reports whether a group may take new stripes.
func (e Encryption) MayWrite(g *PG) bool {
	return g.Key == e.Key && g.ID >= e.FirstGroup
}
