// Package filecache keeps whole files of one cluster in a directory of this machine, where the kernel reads
// them (passthrough) or [Cache.ReadAt] does.
//
//	filecache.go  Cache: the directory, what it holds, how much
//	key.go        which version of which file a name stands for
//	fill.go       how a file gets in
//	writequeue.go its background writes; buffers.go their memory; partfile.go their system calls
//	ranges.go     the byte ranges that a partial file has
//	file.go       how one is used, and when that ends
//	read.go       checked reads; blocksums.go the checksums of their blocks
//	write.go      files that are written here first
//	verify.go     checks of a copy from an earlier mount or generation; checksum.go its CRC
//	disk.go       timeouts for a disk that stalls
//	diskio.go     opening and creating files on a disk that may be stalled or full
//	stats.go      figures
//
// docs/dev/format/cache.md describes the directory.
//
// # Files in use
//
// A File stays as it is until Close, in the directory or not: to evict or replace a file takes its name alone. Whoever is
// going to change one in place first detaches it: its name goes, durably, before a byte of it is other than the name says.
package filecache
