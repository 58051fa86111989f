package backup

import (
	"context"
	"crypto/rand"
	"encoding/hex"
	"errors"
	"io/fs"
	mathrand "math/rand/v2"
	"os"
	"path/filepath"
	"syscall"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/hostfs"
	"github.com/claudefs/claudefs/internal/masterkey"
	"github.com/claudefs/claudefs/wire/wirepb"
)

const (
	// busyTimeout bounds the wait for another backup, and busyPause is the time between attempts.
	busyTimeout = 3 * time.Minute
	busyPause   = 200 * time.Millisecond
	// abortTimeout bounds the request that cleans up after a failure.
	abortTimeout = 2 * time.Second
	// maxAttempts bounds how often a backup starts again after a change of leader.
	maxAttempts = 3
)

// Caller sends a request to the leader.
type Caller func(context.Context, *wirepb.Backup, *wirepb.BackupReply) error

// Request describes a backup to take.
type Request struct {
	Path string // must not exist
	Name string // for the cluster's record
	// Key must be nil if the cluster has a master key. If neither exists, Take uses the default key
	// file, and creates it if necessary.
	Key *Key
	// Scheduled marks the backup as scheduled. Take then fails with cfs.Exists if a scheduled backup
	// with an ID above After is complete.
	Scheduled bool
	After     uint64
	// Query, if set, lets Take refuse a Path in the cluster itself.
	Query Querier
	// Progress, if set, is called with the bytes stored so far.
	Progress func(bytes int64)
	// Waiting, if set, is called repeatedly while another backup is in progress.
	Waiting func()
}

// Result describes a backup that was taken.
type Result struct {
	Header
	Size int64
	// KeyFile is the default key file, if the backup is encrypted with it.
	KeyFile string
}

// Take stores a new backup. The file gets its name only after it has been synced and verified, and
// the cluster has recorded it as complete. After an error, no file and no record are left.
func Take(ctx context.Context, call Caller, req Request) (*Result, error) {
	t := &transfer{Request: req, call: call, op: "backup " + req.Path, key: req.Key}
	if _, err := hostfs.Lstat(req.Path); err == nil {
		return nil, cfs.Errorf(t.op, cfs.Exists, "it already exists, and a backup never replaces a file")
	} else if !errors.Is(err, fs.ErrNotExist) {
		return nil, fileError(t.op, err)
	}
	if req.Key == nil && !req.Scheduled {
		if err := t.useDefaultKey(ctx); err != nil {
			return nil, err
		}
	}
	// The first pass frees space. The second finds the file of a backup that was killed just now.
	RemoveAbandoned(filepath.Dir(req.Path))
	defer RemoveAbandoned(filepath.Dir(req.Path))
	for attempt := 1; ; attempt++ {
		t.stream, t.id = mathrand.Uint64(), 0
		result, err := t.run(ctx)
		if err == nil {
			return result, nil
		}
		// If this request is lost too, the leader drops an incomplete backup by itself.
		cleanup, cancel := context.WithTimeout(context.WithoutCancel(ctx), abortTimeout)
		_ = call(cleanup, &wirepb.Backup{Action: wirepb.Backup_ABORT, Stream: t.stream, Id: t.id}, &wirepb.BackupReply{})
		cancel()
		if cfs.KindOf(err) != cfs.Conflict || attempt == maxAttempts {
			return nil, err
		}
	}
}

// transfer is the state of one call of Take.
type transfer struct {
	Request
	call   Caller
	op     string
	key    *Key   // the one that the leader is offered
	newKey []byte // the contents of a key file that does not exist yet
	stream uint64
	id     uint64
}

// useDefaultKey loads the default key file, or generates its contents.
func (t *transfer) useDefaultKey(ctx context.Context) error {
	path := t.Path + KeySuffix
	info, err := hostfs.Stat(path)
	if err == nil {
		if st, ok := info.Sys().(*syscall.Stat_t); ok && int(st.Uid) != os.Geteuid() {
			return cfs.Errorf(t.op, cfs.Denied, "%s belongs to another user: remove it, or name it with --key-file", path)
		}
		t.key, err = LoadKey(ctx, path, "")
		return err
	}
	material := make([]byte, masterkey.KeyBytes)
	rand.Read(material) // never fails
	t.newKey = append(hex.AppendEncode(nil, material), '\n')
	k, err := masterkey.Parse(t.newKey)
	if err == nil {
		t.key = fromFile(k)
	}
	return err
}

// run makes one attempt.
func (t *transfer) run(ctx context.Context) (*Result, error) {
	temp, err := createTemp(filepath.Dir(t.Path))
	if err != nil {
		return nil, fileError(t.op, err)
	}
	defer hostfs.Remove(temp.Name())
	defer temp.Close() // The lock lasts until the file has its name.
	if err := t.checkLocation(ctx, temp); err != nil {
		return nil, err
	}
	if err := t.download(ctx, temp); err != nil {
		return nil, err
	}
	if err := temp.Sync(); err != nil {
		return nil, fileError(t.op, err)
	}
	result, err := t.verify(ctx, temp.Name())
	if err != nil {
		return nil, err
	}
	for done := false; !done; {
		reply := &wirepb.BackupReply{}
		if err := t.call(ctx, &wirepb.Backup{Action: wirepb.Backup_COMPLETE, Stream: t.stream, Id: t.id}, reply); err != nil {
			return nil, err
		}
		done = reply.Done
	}
	if result.KeyFile != "" && t.newKey != nil {
		if err := createFile(result.KeyFile, t.newKey); err != nil {
			return nil, fileError("key file "+result.KeyFile, err)
		}
	}
	return result, fileError(t.op, publish(temp.Name(), t.Path))
}

// download writes the pieces of a new backup to out.
func (t *transfer) download(ctx context.Context, out hostfs.File) error {
	req := &wirepb.Backup{
		Action: wirepb.Backup_READ, Stream: t.stream, Name: []byte(t.Name[max(0, len(t.Name)-cfs.MaxName):]),
		Key: t.key.encode(), KeyRequired: t.Key != nil, Scheduled: t.Scheduled, Id: t.After,
	}
	deadline, size := time.Now().Add(busyTimeout), int64(0)
	for {
		reply := &wirepb.BackupReply{}
		err := t.call(ctx, req, reply)
		if cfs.KindOf(err) == cfs.Busy && req.Piece == 0 && time.Now().Before(deadline) {
			if t.Waiting != nil {
				t.Waiting()
			}
			time.Sleep(busyPause)
			continue
		}
		if t.id = max(t.id, reply.Id); err != nil || reply.Done {
			return err
		}
		if len(reply.Data) > 0 {
			if _, err := out.Write(reply.Data); err != nil {
				return fileError(t.op, err)
			}
			size += int64(len(reply.Data))
			req = &wirepb.Backup{Action: wirepb.Backup_READ, Stream: t.stream, Piece: req.Piece + 1}
		}
		if t.Progress != nil {
			t.Progress(size)
		}
	}
}

// verify reads the stored file back. It authenticates the file if it has the key.
func (t *transfer) verify(ctx context.Context, path string) (*Result, error) {
	f, err := Open(path)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	result, key := &Result{Header: f.Header, Size: f.Size}, t.key
	if f.MasterKey {
		key = nil
	} else if t.Key == nil {
		result.KeyFile = t.Path + KeySuffix
	}
	return result, f.Verify(ctx, key)
}
