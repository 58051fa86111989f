package costs

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"

	"github.com/claudefs/claudefs/internal/verify/nfsclient"
	"github.com/claudefs/claudefs/internal/xdr"
)

// The bits of the attributes' first and second word.
const (
	attrType, attrChange, attrSize, attrHandle, attrFileID = 1 << 1, 1 << 3, 1 << 4, 1 << 19, 1 << 20

	attrMode, attrLinks, attrOwner, attrGroup, attrSpace = 1 << 1, 1 << 3, 1 << 4, 1 << 5, 1 << 13
	attrAtime, attrCtime, attrMtime                      = 1 << 15, 1 << 20, 1 << 21
)

const (
	shareRead, shareWrite = 1, 2
	stateIDBytes          = 16
	changeInfoBytes       = 20
)

// statAttrs returns the bitmap of what stat(2) needs, and of more attributes in the first word.
func statAttrs(more int) []any {
	return []any{2, attrType | attrChange | attrSize | attrFileID | more,
		attrMode | attrLinks | attrOwner | attrGroup | attrSpace | attrAtime | attrCtime | attrMtime}
}

func skipBitmap(r *xdr.Reader) { r.Fixed(4 * r.Count(8)) }

// readSize decodes statAttrs, and returns the size.
func readSize(r *xdr.Reader) int64 {
	skipBitmap(r)
	values := xdr.NewReader(r.Opaque(maxOpaque))
	values.Fixed(4 + 8) // the type and the change attribute
	return int64(values.Uint64())
}

func getAttr(size *int64) operation {
	return op(opGetAttr, statAttrs(0)).then(func(r *xdr.Reader) { *size = readSize(r) })
}

func getFH(h *[]byte) operation {
	return op(opGetFH).then(func(r *xdr.Reader) { *h = slices.Clone(r.Opaque(maxOpaque)) })
}

func mountNFS4(ctx context.Context, c *nfsclient.Client) (enterFunc, error) {
	s, err := newNFS4Session(ctx, c)
	return func(ctx context.Context, dir string) (driver, error) {
		d := &nfs4Driver{s: s}
		return d, s.do(ctx, op(opPutRootFH), op(opLookup, topDir), op(opLookup, dir), getFH(&d.dir), getAttr(new(int64)))
	}, err
}

// nfs4Driver makes the calls of a Linux NFSv4.1 client whose caches have expired.
type nfs4Driver struct {
	s   *nfs4Session
	dir []byte
}

func (d *nfs4Driver) list(ctx context.Context) (sizes []int64, err error) {
	var cookie, verifier uint64
	for eof := false; !eof && err == nil; {
		readDir := op(opReadDir, cookie, verifier, nfsPageBytes, nfsPageBytes, statAttrs(attrHandle))
		err = d.s.do(ctx, op(opPutFH, d.dir), readDir.then(func(r *xdr.Reader) {
			for verifier = r.Uint64(); r.Bool(); {
				cookie = r.Uint64()
				r.Opaque(maxOpaque) // the name
				sizes = append(sizes, readSize(r))
			}
			eof = r.Bool()
		}))
	}
	return sizes, err
}

// nfs4File is an open file.
type nfs4File struct {
	handle []byte
	state  fixed
	size   int64
}

// with opens a file, calls use, and closes it. It creates a file that it opens for writing.
func (d *nfs4Driver) with(ctx context.Context, name string, share int, use func(*nfs4File) error) error {
	const noCreate, create, unchecked, claimByName = 0, 1, 0, 0
	how := []any{noCreate}
	if share == shareWrite {
		how = []any{create, unchecked, 2, 0, attrMode, 4, fileMode}
	}
	f := new(nfs4File)
	open := op(opOpen, 0, share, 0, d.s.clientID, "owner", how, claimByName, name).then(func(r *xdr.Reader) {
		f.state = slices.Clone(r.Fixed(stateIDBytes))
		r.Fixed(changeInfoBytes + 4)
		skipBitmap(r)
		r.Uint32() // Without a back channel there is no delegation.
	})
	err := d.s.do(ctx, op(opPutFH, d.dir), open, getFH(&f.handle), op(opAccess, nfsAccessAll).skipping(8), getAttr(&f.size))
	if err != nil {
		return err
	}
	return errors.Join(use(f), d.s.do(ctx, op(opPutFH, f.handle), getAttr(new(int64)), op(opClose, 0, f.state).skipping(stateIDBytes)))
}

func (d *nfs4Driver) open(ctx context.Context, name string) (size int64, _ error) {
	err := d.with(ctx, name, shareRead, func(f *nfs4File) error {
		size = f.size
		return nil
	})
	return size, err
}

func (d *nfs4Driver) read(ctx context.Context, name string, buf []byte) error {
	return d.with(ctx, name, shareRead, func(f *nfs4File) error {
		return eachBlock(buf, func(block []byte, off uint64) error {
			return d.s.do(ctx, op(opPutFH, f.handle), op(opRead, f.state, off, len(block)).then(func(r *xdr.Reader) {
				r.Bool() // the end of the file
				copy(block, r.Opaque(len(block)))
			}))
		})
	})
}

func (d *nfs4Driver) write(ctx context.Context, name string, data []byte) error {
	return d.with(ctx, name, shareWrite, func(f *nfs4File) error {
		return writeBlocks(data, func(block []byte, off uint64, how nfsclient.Stability) error {
			var count int
			write := op(opWrite, f.state, off, int(how), block).then(func(r *xdr.Reader) {
				count = int(r.Uint32())
				r.Fixed(4 + 8) // the stability and the verifier
			})
			err := d.s.do(ctx, op(opPutFH, f.handle), write, getAttr(new(int64)))
			if err == nil && count != len(block) {
				return io.ErrShortWrite
			}
			return err
		}, func() error {
			return d.s.do(ctx, op(opPutFH, f.handle), op(opCommit, uint64(0), 0).skipping(8))
		})
	})
}

func (d *nfs4Driver) lookup(ctx context.Context, name string) error {
	return d.s.do(ctx, op(opPutFH, d.dir), op(opLookup, name), getFH(new([]byte)), getAttr(new(int64)))
}

func (d *nfs4Driver) rename(ctx context.Context, from, to string) error {
	if err := d.lookup(ctx, from); err != nil {
		return err
	}
	if err := d.lookup(ctx, to); !errors.Is(err, nfsclient.ErrNoEnt) {
		return fmt.Errorf("look up the new name %s: got %v, want %w", to, err, nfsclient.ErrNoEnt)
	}
	return d.s.do(ctx, op(opPutFH, d.dir), op(opSaveFH), op(opPutFH, d.dir), op(opRename, from, to).skipping(2*changeInfoBytes))
}

func (d *nfs4Driver) remove(ctx context.Context, name string) error {
	if err := d.lookup(ctx, name); err != nil {
		return err
	}
	return d.s.do(ctx, op(opPutFH, d.dir), op(opRemove, name).skipping(changeInfoBytes))
}

// sync has nothing to do, because each change is durable when it returns.
func (d *nfs4Driver) sync(context.Context, []string) error { return nil }
