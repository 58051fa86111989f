package nvme

import "github.com/claudefs/claudefs/iopath"

// MissingFastPaths names the fast paths that the disk's I/O has to do without.
func (d *Disk) MissingFastPaths() (missing []string) {
	if _, ok := d.engine.(*iopath.Blocking); ok {
		missing = append(missing, "io_uring")
	}
	if host, ok := d.Device.(*hostDevice); ok && !host.info.Direct {
		missing = append(missing, "direct I/O")
	}
	return missing
}
