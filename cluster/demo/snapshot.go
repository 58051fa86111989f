package demo

import (
	"context"
	"path/filepath"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/units"
)

// restoreFromSnapshot deletes the large file and brings it back. Later steps verify its bytes.
func (d *demo) restoreFromSnapshot(ctx context.Context) error {
	run := func(args ...string) (time.Duration, error) {
		start := time.Now()
		_, err := d.command(ctx, d.dir, nil, append([]string{d.opt.Binary, "admin", "--server", d.cl.AdminAddr(1), "snapshot"}, args...)...)
		return time.Since(start), err
	}
	const root, name = "cfs:/", "demo"
	taking, err := run("create", root, name)
	if err != nil {
		return err
	}
	if err := d.files.Remove(filepath.Join(d.point, bigName)); err != nil {
		return cfs.E("delete "+bigName, cfs.KindOf(err), err)
	}
	restoring, err := run("restore", root, name, bigName)
	if err != nil {
		return err
	}
	if _, err := run("delete", root, name); err != nil {
		return err
	}
	d.out.result("snapshot of all files in %s; %s restored by reference in %s", seconds(taking), units.Format(d.sizes.bigBytes), seconds(restoring))
	return nil
}
