package cfs

// Version orders the changes to one part of an inode across two sites. The zero Version is that of
// anything that has not changed since replication began.
type Version struct {
	// Time, Site, Repairs and RepairSite give the total order. Time is a hybrid clock, in ns.
	Time       uint64
	Site       uint8
	Repairs    uint8
	RepairSite uint8
	// Seen is the latest Time of each site that this change is based on. It tells whether two
	// changes were concurrent.
	Seen [2]uint64
}

// Versions are those of the parts of an inode that replicate separately.
type Versions struct {
	Content     Version // bytes and size
	Permissions Version // mode, owner, group, ACLs and file capability
	Times       Version
}

// Link is one name of an inode.
type Link struct {
	Dir  Ino
	Name string
	// ID is 0 for the inode's first name. A rename keeps it, and link(2) makes a new one.
	ID      uint64
	Version Version
}

// Xattr is an extended attribute.
type Xattr struct {
	Name  string
	Value []byte
}

// ScannedInode is an inode in the answer to a QueryScan. An inode with very many links is returned
// several times in a row, each time with other Links.
type ScannedInode struct {
	Attr     Attr
	Born     uint64 // log index of its creation; 0 if that was below LevelVolumes
	Versions Versions
	Links    []Link
	Target   string  // of a symbolic link
	Xattrs   []Xattr // only with Query.WithAttrs
}

// ExtentRow is a stripe extent and the place of its row in the state.
type ExtentRow struct {
	Ino    Ino
	Map    uint32
	Extent Extent
}
