package synchook

import (
	"encoding/binary"

	"golang.org/x/sys/unix"
)

// name is the label of the file system, and the name of its backing file. blkid(8) and losetup(8)
// show them.
const name = "cfs-sync"

// The layout of the file system: one block group, without a journal or any other feature.
const (
	blockBytes = 1024
	blocks     = 64
	imageBytes = blocks * blockBytes
	inodeBytes = 256 // With 128, the kernel warns of the year 2038.
	inodes     = 16
	rootInode  = 2
	firstInode = 11 // Those before it are reserved.

	superBlock       = 1
	descriptorBlock  = 2
	blockBitmapBlock = 3
	inodeBitmapBlock = 4
	inodeTableBlock  = 5
	rootBlock        = inodeTableBlock + inodes*inodeBytes/blockBytes

	freeBlocks = blocks - rootBlock - 1
	freeInodes = inodes - firstInode + 1
)

// record is a structure of Documentation/filesystems/ext4 in the kernel's source.
type record []byte

func (r record) set16(at int, v uint16) { binary.LittleEndian.PutUint16(r[at:], v) }
func (r record) set32(at int, v uint32) { binary.LittleEndian.PutUint32(r[at:], v) }

// newImage returns a file system that has only its root directory.
func newImage() []byte {
	image := make([]byte, imageBytes)
	block := func(n int) record { return image[n*blockBytes:][:blockBytes] }

	super := block(superBlock)
	super.set32(0x00, inodes)       // s_inodes_count
	super.set32(0x04, blocks)       // s_blocks_count_lo
	super.set32(0x0c, freeBlocks)   // s_free_blocks_count_lo
	super.set32(0x10, freeInodes)   // s_free_inodes_count
	super.set32(0x14, superBlock)   // s_first_data_block
	super.set32(0x20, 8*blockBytes) // s_blocks_per_group
	super.set32(0x24, 8*blockBytes) // s_clusters_per_group
	super.set32(0x28, inodes)       // s_inodes_per_group
	super.set16(0x36, 0xffff)       // s_max_mnt_count: no limit
	super.set16(0x38, unix.EXT4_SUPER_MAGIC)
	super.set16(0x3a, 1)          // s_state: clean
	super.set16(0x3c, 1)          // s_errors: continue
	super.set32(0x4c, 1)          // s_rev_level: the size of an inode is variable
	super.set32(0x54, firstInode) // s_first_ino
	super.set16(0x58, inodeBytes) // s_inode_size
	copy(super[0x78:], name)      // s_volume_name
	super.set32(0x248, rootBlock) // s_overhead_clusters, which the kernel would otherwise write

	group := block(descriptorBlock)
	group.set32(0x00, blockBitmapBlock)
	group.set32(0x04, inodeBitmapBlock)
	group.set32(0x08, inodeTableBlock)
	group.set16(0x0c, freeBlocks)
	group.set16(0x0e, freeInodes)
	group.set16(0x10, 1) // bg_used_dirs_count_lo

	// Both bitmaps start at number 1.
	fillBitmap(block(blockBitmapBlock), rootBlock, freeBlocks)
	fillBitmap(block(inodeBitmapBlock), firstInode-1, freeInodes)

	root := block(inodeTableBlock)[(rootInode-1)*inodeBytes:]
	root.set16(0x00, unix.S_IFDIR|0o700) // i_mode
	root.set32(0x04, blockBytes)         // i_size_lo
	root.set16(0x1a, 2)                  // i_links_count
	root.set32(0x1c, blockBytes/512)     // i_blocks_lo
	root.set32(0x28, rootBlock)          // i_block[0]

	const shortEntryBytes = 12
	fillEntry(block(rootBlock)[:shortEntryBytes], ".")
	fillEntry(block(rootBlock)[shortEntryBytes:], "..")
	return image
}

// fillBitmap sets all bits except the free ones, which follow the used ones.
func fillBitmap(bitmap record, used, free int) {
	for bit := range 8 * len(bitmap) {
		if bit < used || bit >= used+free {
			bitmap[bit/8] |= 1 << (bit % 8)
		}
	}
}

// fillEntry makes all of entry a directory entry for the root.
func fillEntry(entry record, name string) {
	entry.set32(0, rootInode)
	entry.set16(4, uint16(len(entry)))
	entry.set16(6, uint16(len(name)))
	copy(entry[8:], name)
}
