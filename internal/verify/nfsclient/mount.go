package nfsclient

import (
	"context"

	"github.com/claudefs/claudefs/internal/xdr"
)

// MountProc returns the MOUNT version 3 procedure with a number.
func MountProc(number uint32) Proc { return Proc{100005, 3, number} }

const procMnt, procDump, procUmnt, procExport = 1, 2, 3, 5

// Mount returns the handle of an exported directory.
func (c *Client) Mount(ctx context.Context, path string) (h Handle, err error) {
	err = c.Call(ctx, MountProc(procMnt), func(w *xdr.Writer) { w.String(path) }, results(func(r *xdr.Reader) {
		h = readHandle(r)
		r.Fixed(4 * r.Count(maxReply)) // flavors
	}, skipNothing))
	return h, err
}

// Unmount removes a path from the server's list of mounts.
func (c *Client) Unmount(ctx context.Context, path string) error {
	return c.Call(ctx, MountProc(procUmnt), func(w *xdr.Writer) { w.String(path) }, nil)
}

// Mounts returns the server's list of mounts, each as CLIENT:PATH.
func (c *Client) Mounts(ctx context.Context) (mounts []string, err error) {
	err = c.Call(ctx, MountProc(procDump), nil, func(r *xdr.Reader) error {
		for r.Bool() {
			mounts = append(mounts, r.String(maxPath)+":"+r.String(maxPath))
		}
		return nil
	})
	return mounts, err
}

// Exports returns the clients of each exported path.
func (c *Client) Exports(ctx context.Context) (map[string][]string, error) {
	exports := map[string][]string{}
	return exports, c.Call(ctx, MountProc(procExport), nil, func(r *xdr.Reader) error {
		for r.Bool() {
			path := r.String(maxPath)
			clients := exports[path]
			for r.Bool() {
				clients = append(clients, r.String(maxPath))
			}
			exports[path] = clients
		}
		return nil
	})
}
