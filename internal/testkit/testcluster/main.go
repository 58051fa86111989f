package testcluster

import (
	"context"
	"errors"
	"os"
)

// Main runs the tests of a package with one real server without TLS, whose address it puts into the
// environment variable CFS_SERVER. Pass testing.M.Run as run.
func Main(run func() int) error {
	c, err := Start(context.Background(), Options{Devices: 3})
	if err != nil {
		return err
	}
	if err = os.Setenv("CFS_SERVER", c.Addrs[0]); err == nil {
		run()
	}
	return errors.Join(err, c.Close())
}
