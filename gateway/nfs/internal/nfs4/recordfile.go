package nfs4

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"hash/crc32"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"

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

// recordFile is the recordStore of a state directory.
type recordFile struct {
	dir string
	log *slog.Logger
}

func (f recordFile) path() string { return filepath.Join(f.dir, recordFileName) }

func (f recordFile) load(r *serverRecords) error {
	content, err := os.ReadFile(f.path())
	if errors.Is(err, fs.ErrNotExist) {
		return os.MkdirAll(f.dir, 0o700)
	}
	if err == nil && !decodeRecordFile(content, r) {
		f.log.Warn("NFSv4 client records are damaged; clients cannot reclaim their locks", "path", f.path())
	}
	return err
}

func (f recordFile) save(_ context.Context, r serverRecords) error {
	w := xdr.Writer{B: []byte(recordMagic)}
	w.Fixed(r.identity[:])
	w.Uint32(uint32(len(r.clients)))
	for _, c := range r.clients {
		w.Fixed(c.Owner[:])
		w.Bool(c.Denies)
	}
	w.Uint32(crc32.ChecksumIEEE(w.B))
	return durable.Replace(f.path(), w.B)
}

// decodeRecordFile reports whether content is valid, and only then changes out.
func decodeRecordFile(content []byte, out *serverRecords) bool {
	end := len(content) - crc32.Size
	if end < len(recordMagic) || !bytes.HasPrefix(content, []byte(recordMagic)) ||
		binary.BigEndian.Uint32(content[end:]) != crc32.ChecksumIEEE(content[:end]) {
		return false
	}
	r := xdr.NewReader(content[len(recordMagic):end])
	identity := r.Fixed(len(out.identity))
	clients := make([]state.Record, r.Count(2*state.MaxClients))
	for i := range clients {
		copy(clients[i].Owner[:], r.Fixed(len(state.OwnerID{})))
		clients[i].Denies = r.Bool()
	}
	if r.Err() != nil {
		return false
	}
	copy(out.identity[:], identity)
	out.clients = clients
	return true
}
