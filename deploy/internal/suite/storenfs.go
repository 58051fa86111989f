package suite

import (
	"context"
	"errors"
	"fmt"
	"io"
	"path"
	"strings"

	"github.com/claudefs/claudefs/deploy/internal/topology"
	"github.com/claudefs/claudefs/internal/mountinfo"
	"github.com/claudefs/claudefs/internal/verify/nfsclient"
)

// nfsChunkBytes is the size of a READ, WRITE or READDIR.
const nfsChunkBytes = 512 << 10

// requireNFSMount returns a cannotRun error unless the kernel has mounted the export.
func requireNFSMount(context.Context, *worker) error {
	m, found, err := mountinfo.At(topology.NFSMount)
	if err == nil && (!found || !strings.HasPrefix(m.Type, "nfs")) {
		return cannotRun("the protocol client has no kernel NFS mount at " + topology.NFSMount)
	}
	return err
}

// openNFS prefers the kernel's mount to the user-space client.
func openNFS(ctx context.Context, w *worker) (store, string, error) {
	if requireNFSMount(ctx, w) == nil {
		w.note("the kernel's NFS client")
		return dirStore(path.Join(topology.NFSMount, path.Base(w.Dir))), "NFS", nil
	}
	w.note("the built-in NFSv3 client, because the host has no kernel NFS mount")
	c, err := nfsclient.Dial(ctx, fmt.Sprintf("%s:%d", w.Topology.Gateway().Name, topology.NFSPort))
	if err != nil {
		return nil, "", err
	}
	s := &nfsStore{c: c, name: path.Base(w.Dir)}
	if s.root, err = c.Mount(ctx, topology.ExportDir); err == nil && w.Round > 0 {
		s.dir, _, err = c.Lookup(ctx, s.root, s.name)
	}
	if err != nil {
		s.close()
		return nil, "", fmt.Errorf("open %s over NFS: %w", w.Dir, err)
	}
	return s, "NFS", nil
}

// nfsStore is the directory with the given name in the root of the export.
type nfsStore struct {
	c         *nfsclient.Client
	name      string
	root, dir nfsclient.Handle
}

func (s *nfsStore) create(ctx context.Context) error {
	created, err := s.c.Mkdir(ctx, s.root, s.name, nfsclient.Mode(0o755))
	s.dir = created.Handle
	return err
}

func (s *nfsStore) readAll(ctx context.Context) (map[string][]byte, error) { return readEach(ctx, s) }

func (s *nfsStore) list(ctx context.Context) (names []string, err error) {
	for at := new(nfsclient.Cursor); !at.EOF; {
		entries, err := s.c.ReadDir(ctx, s.dir, at, nfsChunkBytes, true)
		if err != nil {
			return nil, err
		}
		for _, e := range entries {
			if e.Name != "." && e.Name != ".." {
				names = append(names, e.Name)
			}
		}
	}
	return names, nil
}

func (s *nfsStore) read(ctx context.Context, name string) (data []byte, err error) {
	file, _, err := s.c.Lookup(ctx, s.dir, name)
	if err != nil {
		return nil, err
	}
	for buf := make([]byte, nfsChunkBytes); ; {
		n, eof, err := s.c.Read(ctx, file, buf, uint64(len(data)))
		if data = append(data, buf[:n]...); err != nil || eof {
			return data, err
		}
		if n == 0 {
			return nil, io.ErrNoProgress
		}
	}
}

func (s *nfsStore) write(ctx context.Context, name string, data []byte) error {
	attr := nfsclient.Mode(0o644)
	attr.Size = new(uint64)
	file, err := s.c.Create(ctx, s.dir, name, attr, false)
	if err != nil {
		return err
	}
	verifiers := map[uint64]bool{}
	for off := 0; off < len(data); {
		res, err := s.c.Write(ctx, file.Handle, data[off:min(off+nfsChunkBytes, len(data))], uint64(off), nfsclient.Unstable)
		if err != nil {
			return err
		}
		if res.Count == 0 {
			return io.ErrShortWrite
		}
		off, verifiers[res.Verifier] = off+res.Count, true
	}
	verifier, err := s.c.Commit(ctx, file.Handle)
	if verifiers[verifier] = true; err == nil && len(verifiers) > 1 {
		return errors.New("the write verifier changed: the gateway restarted or lost writes")
	}
	return err
}

func (s *nfsStore) rename(ctx context.Context, from, to string) error {
	_, err := s.c.Rename(ctx, s.dir, from, s.dir, to)
	return err
}

func (s *nfsStore) remove(ctx context.Context, name string) error {
	_, err := s.c.Remove(ctx, s.dir, name)
	return err
}

func (s *nfsStore) close() { s.c.Close() }
