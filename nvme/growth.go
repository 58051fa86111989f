package nvme

import "io"

// GrownBytes returns the size of the whole segments that would fit behind the formatted part of
// the disk. It notices a resize while the disk is open, and sends no command to the device.
func (d *Disk) GrownBytes(sb Superblock) int64 {
	size := d.Info().SizeBytes
	if f := d.file(); f != nil {
		// After an error, such as that of a closed disk, the size at the open is the best known.
		if end, err := f.Seek(0, io.SeekEnd); err == nil {
			size = end
		}
	}
	segment := int64(sb.SegmentBytes)
	return max(size-sb.SizeBytes, 0) / segment * segment
}
