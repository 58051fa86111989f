package costs

import (
	"context"
	"errors"
	"fmt"
	"io"

	"github.com/claudefs/claudefs/internal/verify/nfsclient"
)

func mountNFS3(ctx context.Context, c *nfsclient.Client) (enterFunc, error) {
	top, err := c.Mount(ctx, "/"+topDir)
	return func(ctx context.Context, dir string) (driver, error) {
		h, _, err := c.Lookup(ctx, top, dir)
		return &nfs3Driver{c: c, dir: h}, err
	}, err
}

// nfs3Driver makes the calls of a Linux NFSv3 client whose caches have expired.
type nfs3Driver struct {
	c   *nfsclient.Client
	dir nfsclient.Handle
}

func (d *nfs3Driver) list(ctx context.Context) (sizes []int64, _ error) {
	for at := new(nfsclient.Cursor); !at.EOF; {
		entries, err := d.c.ReadDir(ctx, d.dir, at, nfsPageBytes, true)
		if err != nil {
			return nil, err
		}
		for _, e := range entries {
			if e.Name != "." && e.Name != ".." {
				sizes = append(sizes, int64(e.Attr.Size))
			}
		}
	}
	return sizes, nil
}

// lookup finds a file and checks the user's access, as open(2) does.
func (d *nfs3Driver) lookup(ctx context.Context, name string) (nfsclient.Handle, error) {
	h, _, err := d.c.Lookup(ctx, d.dir, name)
	if err == nil {
		_, err = d.c.Access(ctx, h, nfsAccessAll)
	}
	return h, err
}

func (d *nfs3Driver) open(ctx context.Context, name string) (int64, error) {
	h, err := d.lookup(ctx, name)
	if err != nil {
		return 0, err
	}
	attr, err := d.c.GetAttr(ctx, h)
	return int64(attr.Size), err
}

func (d *nfs3Driver) read(ctx context.Context, name string, buf []byte) error {
	h, err := d.lookup(ctx, name)
	if err != nil {
		return err
	}
	return eachBlock(buf, func(block []byte, off uint64) error {
		_, _, err := d.c.Read(ctx, h, block, off)
		return err
	})
}

// wantAbsent looks up a name that is about to be created.
func (d *nfs3Driver) wantAbsent(ctx context.Context, name string) error {
	if _, _, err := d.c.Lookup(ctx, d.dir, name); !errors.Is(err, nfsclient.ErrNoEnt) {
		return fmt.Errorf("look up the new name %s: got %v, want %w", name, err, nfsclient.ErrNoEnt)
	}
	return nil
}

func (d *nfs3Driver) write(ctx context.Context, name string, data []byte) error {
	if err := d.wantAbsent(ctx, name); err != nil {
		return err
	}
	file, err := d.c.Create(ctx, d.dir, name, nfsclient.Mode(fileMode), false)
	if err != nil {
		return err
	}
	return writeBlocks(data, func(block []byte, off uint64, how nfsclient.Stability) error {
		res, err := d.c.Write(ctx, file.Handle, block, off, how)
		if err == nil && res.Count != len(block) {
			return io.ErrShortWrite
		}
		return err
	}, func() error {
		_, err := d.c.Commit(ctx, file.Handle)
		return err
	})
}

func (d *nfs3Driver) rename(ctx context.Context, from, to string) error {
	_, _, err := d.c.Lookup(ctx, d.dir, from)
	if err == nil {
		err = d.wantAbsent(ctx, to)
	}
	if err == nil {
		_, err = d.c.Rename(ctx, d.dir, from, d.dir, to)
	}
	return err
}

func (d *nfs3Driver) remove(ctx context.Context, name string) error {
	_, _, err := d.c.Lookup(ctx, d.dir, name)
	if err == nil {
		_, err = d.c.Remove(ctx, d.dir, name)
	}
	return err
}

// sync has nothing to do, because each change is durable when it returns.
func (d *nfs3Driver) sync(context.Context, []string) error { return nil }
