package wal

import (
	"encoding/binary"
	"errors"
	"os"
	"path/filepath"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/durable"
	"github.com/claudefs/claudefs/internal/hostfs"
	"github.com/claudefs/claudefs/internal/masterkey"
)

// In an encrypted segment, the body of each entry record is sealed with AES-256-GCM under a key
// derived from the segment's salt and sequence number. Every record has a random nonce, because an
// offset is written again after a torn append, and in each copy of the directory.
const (
	segPurpose = "raft log segment"
	// sealBytes is what sealing adds to a body: the nonce and the tag.
	sealBytes = 12 + 16
)

// setKey sets the key of the segment's entries. A nil key means plain text.
func (p *place) setKey(key *masterkey.Key) {
	if p.key, p.aead = key.Fingerprint(), nil; key != nil {
		salt := binary.LittleEndian.AppendUint64(binary.LittleEndian.AppendUint64(nil, p.salt), p.seq)
		p.aead = key.RandomNonceAEAD(segPurpose, salt)
	}
}

// findKey sets the key that the segment's header names.
func (p *place) findKey(keys *masterkey.Ring) error {
	if p.key.IsZero() {
		return nil
	}
	key, err := keys.Find(p.key)
	if err == nil {
		p.setKey(key)
	}
	return err
}

// overhead returns the bytes that seal adds to a body.
func (p *place) overhead() int {
	if p.aead == nil {
		return 0
	}
	return sealBytes
}

// seal encrypts the body of the unfinished record at b[at:], if the segment is encrypted.
func (p *place) seal(b []byte, at int) []byte {
	if p.aead == nil {
		return b
	}
	body := at + recHeaderBytes
	return p.aead.Seal(b[:body], nil, b[body:], nil)
}

// unseal decrypts the body of rec in place, if it is encrypted.
func (p *place) unseal(rec *record) (err error) {
	if p.aead != nil && rec.kind == recEntry {
		rec.body, err = p.aead.Open(rec.body[:0], nil, rec.body, nil)
	}
	return err
}

// rekey rewrites every segment that is not under the current key. Each segment is replaced
// atomically and names its own key, so the log is valid after a crash at any point.
func (l *Log) rekey() error {
	key := l.opt.Keys.Current()
	for _, s := range l.segs {
		if s.key == key.Fingerprint() {
			continue
		}
		if err := l.rekeySegment(s, key); err != nil {
			return cfs.E("encrypt raft log "+s.path, cfs.KindOf(err), err)
		}
	}
	return nil
}

func (l *Log) rekeySegment(s *segment, key *masterkey.Key) error {
	old, err := hostfs.ReadFile(s.path)
	if err != nil {
		return err
	}
	p := newPlace(s.seq, key)
	b := encodeSegHeader(p, l.opt.ClusterID, l.opt.NodeID)
	for rec, ok := s.decode(old, segHeaderBytes); ok && rec.kind != recEnd; rec, ok = s.decode(old, rec.next) {
		if err := s.unseal(&rec); err != nil {
			return err
		}
		at := len(b)
		if b = append(begin(b), rec.body...); rec.kind == recEntry {
			b = p.seal(b, at)
		}
		b = p.finish(b, at, at, rec.kind, uint64(at))
	}
	end := len(b)
	size := max(s.bytes, int64(end+recRoom(0)))
	if s != l.last() {
		b = p.finish(begin(b), end, end, recEnd, uint64(end))
	} else {
		l.off, l.remnant = end, false
	}
	s.place, s.bytes = p, size
	return replaceSegment(s.path, b, size)
}

// replaceSegment atomically replaces a segment with one of size bytes that starts with b.
func replaceSegment(path string, b []byte, size int64) error {
	dir := filepath.Dir(path)
	tmp := filepath.Join(dir, spareName) // Open removes it after a crash.
	if err := zeroFile(tmp, size); err != nil {
		return err
	}
	f, err := hostfs.OpenFile(tmp, os.O_WRONLY, 0)
	if err != nil {
		return err
	}
	_, err = f.Write(b)
	if err := errors.Join(err, f.Sync(), f.Close()); err != nil {
		return err
	}
	if err := hostfs.Rename(tmp, path); err != nil {
		return err
	}
	return durable.SyncDir(dir)
}
