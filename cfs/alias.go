package cfs

// No inode has these numbers, because every live inode is in partition 0.

// CreatedIno, as Op.Ino, stands for the inode of the command's latest OpCreate (LevelContainment).
const CreatedIno Ino = 1 << 54

const keptBit Ino = 1 << 55

// Kept returns the alias under which a session has a live inode open only in order to keep it. The
// session is asked before the inode loses its last name, but does not make it write-shared.
func (i Ino) Kept() Ino { return i | keptBit }

// IsKept reports whether i is a result of Kept.
func (i Ino) IsKept() bool { return !i.IsSnapshot() && i&keptBit != 0 }

// Unkept returns the inode that a result of Kept stands for, and any other number unchanged.
func (i Ino) Unkept() Ino {
	if i.IsKept() {
		return i &^ keptBit
	}
	return i
}
