package nfs4

import (
	"bytes"
	"crypto/rand"
	"encoding/binary"
	"errors"
	"hash/crc32"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"sync"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/gateway/nfs/internal/nfs4/state"
	"github.com/claudefs/claudefs/internal/durable"
	"github.com/claudefs/claudefs/internal/xdr"
)

// The record file holds, in XDR: recordMagic, the server's identity, an array of client records,
// and the CRC-32 of all that.
const (
	recordFileName = "nfs4-clients"
	recordMagic    = "cfsnfs4\x01"
)

// recordFile stores the clients that may reclaim state after a restart.
type recordFile struct {
	path string // empty if nothing is stored
	log  *slog.Logger
	// identity is the server's owner and scope. Clients take two addresses with the same identity
	// for one server, and reclaim state only from the identity that granted it.
	identity [16]byte

	mu      sync.Mutex
	version uint64 // of the stored records
	failing bool
}

// openRecordFile reads the file in dir, or creates it. A damaged file counts as empty, which only
// denies reclaims.
func openRecordFile(dir string, log *slog.Logger) (*recordFile, []state.Record, error) {
	f := &recordFile{log: log}
	rand.Read(f.identity[:])
	if dir == "" {
		return f, nil, nil
	}
	f.path = filepath.Join(dir, recordFileName)
	var records []state.Record
	content, err := os.ReadFile(f.path)
	if errors.Is(err, fs.ErrNotExist) {
		err = os.MkdirAll(dir, 0o700)
	} else if err == nil {
		var ok bool
		if records, ok = f.decode(content); !ok {
			log.Warn("NFSv4 client records are damaged; clients cannot reclaim their locks", "path", f.path)
		}
	}
	if err == nil {
		err = durable.Replace(f.path, f.encode(records))
	}
	if err != nil {
		return nil, nil, cfs.E("open NFSv4 client records", cfs.IO, err)
	}
	return f, records, nil
}

func (f *recordFile) encode(records []state.Record) []byte {
	w := xdr.Writer{B: []byte(recordMagic)}
	w.Fixed(f.identity[:])
	w.Uint32(uint32(len(records)))
	for _, r := range records {
		w.Fixed(r.Owner[:])
		w.Bool(r.Denies)
	}
	w.Uint32(crc32.ChecksumIEEE(w.B))
	return w.B
}

func (f *recordFile) decode(content []byte) (records []state.Record, ok bool) {
	end := len(content) - crc32.Size
	if end < len(recordMagic) || !bytes.HasPrefix(content, []byte(recordMagic)) ||
		binary.BigEndian.Uint32(content[end:]) != crc32.ChecksumIEEE(content[:end]) {
		return nil, false
	}
	r := xdr.NewReader(content[len(recordMagic):end])
	identity := r.Fixed(len(f.identity))
	records = make([]state.Record, r.Count(2*state.MaxClients))
	for i := range records {
		copy(records[i].Owner[:], r.Fixed(len(state.OwnerID{})))
		records[i].Denies = r.Bool()
	}
	if r.Err() != nil {
		return nil, false
	}
	copy(f.identity[:], identity)
	return records, true
}

// sync stores the table's records if they have changed, and reports whether the file is current.
func (f *recordFile) sync(t *state.Table) bool {
	if f.path == "" {
		return true
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	version := t.RecordsVersion()
	if version == f.version {
		return true
	}
	err := durable.Replace(f.path, f.encode(t.Records()))
	if err == nil {
		f.version = version
	} else if !f.failing {
		f.log.Error("failed to store NFSv4 client records; new clients cannot reclaim their locks after a restart", "err", err)
	}
	f.failing = err != nil
	return err == nil
}
