package cfs

// FreeInodes returns how many more inodes the quota allows, or unlimited if there is no quota.
func (s Statfs) FreeInodes(unlimited uint64) uint64 {
	if s.MaxInodes == 0 {
		return unlimited
	}
	return s.MaxInodes - min(s.Inodes, s.MaxInodes)
}
