package admincmd

import (
	"context"
	"errors"
	"os"
	"path"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client"
	"github.com/claudefs/claudefs/vfs"
)

// The methods in this file access a site's files as root. They use package vfs, because the SDK
// cannot connect to a simulated network.

func (s *site) connect() {
	var err error
	s.client, err = client.New(s.t.Context(), s.host.ClientConfig(client.Config{WriteBehind: true, Logger: s.cfg.Logger}))
	s.check(err)
	s.fs, err = vfs.New(s.t.Context(), s.client, vfs.Export{Squash: vfs.SquashNone})
	s.check(err)
}

func (s *site) disconnect() {
	if s.fs != nil {
		s.check(errors.Join(s.fs.Close(context.Background()), s.client.Close(context.Background())))
		s.fs = nil
	}
}

func (s *site) stat(name string) cfs.Attr {
	s.t.Helper()
	a, err := s.fs.Resolve(s.t.Context(), cfs.Cred{}, name, 0)
	s.check(err)
	return a
}

func (s *site) setAttr(name string, mask cfs.SetMask, to cfs.Attr) {
	s.t.Helper()
	_, err := s.fs.SetAttr(s.t.Context(), cfs.Cred{}, s.stat(name).Ino, mask, to)
	s.check(err)
}

func (s *site) mkdir(name string) error {
	s.t.Helper()
	_, err := s.fs.Mkdir(s.t.Context(), cfs.Cred{}, s.stat(path.Dir(name)).Ino, path.Base(name), 0o755)
	return err
}

func (s *site) readDir(name string) (entries []cfs.Dirent) {
	s.t.Helper()
	for e, err := range s.fs.ReadDir(s.t.Context(), cfs.Cred{}, s.stat(name).Ino, "") {
		s.check(err)
		entries = append(entries, e)
	}
	return entries
}

// write creates or overwrites a file, and closes it without a sync.
func (s *site) write(name, content string) {
	s.t.Helper()
	ctx := s.t.Context()
	f, _, err := s.fs.Create(ctx, cfs.Cred{}, s.stat(path.Dir(name)).Ino, path.Base(name), 0o644, os.O_WRONLY|os.O_TRUNC)
	s.check(err)
	_, err = f.WriteAt(ctx, []byte(content), 0)
	s.check(errors.Join(err, f.Close(ctx)))
}

func (s *site) wantFile(name, want string) {
	s.t.Helper()
	ctx, got := s.t.Context(), make([]byte, len(want)+1)
	f, err := s.fs.Open(ctx, cfs.Cred{}, s.stat(name).Ino, os.O_RDONLY)
	s.check(err)
	n, err := f.ReadAt(ctx, got, 0)
	if s.check(errors.Join(err, f.Close(ctx))); string(got[:n]) != want {
		s.t.Fatalf("%s: read %d bytes %.20q from %q, want %d bytes %.20q", s.cfg.ClusterID, n, got[:n], name, len(want), want)
	}
}
