package backup

import (
	"bytes"
	"encoding/binary"
	"hash/crc32"
	"io"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/masterkey"
)

const (
	magic   = "CFSBACK\n"
	version = 1
	// headerBytes is the magic, the version, a Header and a CRC32C.
	headerBytes = 8 + 2 + 161 + 4
)

// Header describes a backup. It is stored in plain text, little-endian, in this order.
type Header struct {
	Cluster    [64]byte // the cluster's name, padded with zeros
	Identity   cfs.UUID
	ID         uint64 // of the cluster's record
	CreatedNS  int64  // by the leader's clock
	Term       uint64
	Level      uint32 // a cfs.Level
	Recoveries uint32
	Voter      cfs.NodeID // the lowest ID of a voter
	Site       uint8
	Scheduled  bool

	// NewWriter sets the remaining fields.
	MasterKey   bool // the key is the cluster's master key, not that of a key file
	Fingerprint masterkey.Fingerprint
	Reserved    [4]byte
	Salt        [32]byte
}

// ClusterID returns the cluster's name.
func (h *Header) ClusterID() string { return string(bytes.TrimRight(h.Cluster[:], "\x00")) }

func (h *Header) encode() []byte {
	b := binary.LittleEndian.AppendUint16([]byte(magic), version)
	b, _ = binary.Append(b, binary.LittleEndian, h) // It fails only for a type of variable size.
	return binary.LittleEndian.AppendUint32(b, checksum(b))
}

func checksum(b []byte) uint32 { return crc32.Checksum(b, crc32.MakeTable(crc32.Castagnoli)) }

// readHeader returns a header and its stored form.
func readHeader(r io.Reader) (*Header, []byte, error) {
	raw, err := io.ReadAll(io.LimitReader(r, headerBytes))
	switch {
	case err != nil:
		return nil, nil, err
	case len(raw) == 0:
		return nil, nil, cfs.Errorf("", cfs.Invalid, "not a ClaudeFS backup: the file is empty")
	case !bytes.HasPrefix([]byte(magic), raw[:min(len(raw), len(magic))]):
		return nil, nil, cfs.Errorf("", cfs.Invalid, "not a ClaudeFS backup, or its first bytes are damaged")
	case len(raw) < headerBytes:
		return nil, nil, truncated(int64(len(raw)))
	}
	if v := binary.LittleEndian.Uint16(raw[len(magic):]); v != version {
		return nil, nil, cfs.Errorf("", cfs.Unsupported,
			"format version %d is not supported, want %d: the file is from a newer version of ClaudeFS, or damaged", v, version)
	}
	body, sum := raw[:headerBytes-4], raw[headerBytes-4:]
	h := &Header{}
	_, err = binary.Decode(body[len(magic)+2:], binary.LittleEndian, h)
	if err != nil || binary.LittleEndian.Uint32(sum) != checksum(body) {
		return nil, nil, damaged("the header's checksum does not match")
	}
	return h, raw, nil
}

func truncated(size int64) error {
	return cfs.Errorf("", cfs.Corrupt, "the file is truncated: it ends after %d bytes", size)
}

func damaged(format string, args ...any) error {
	return cfs.Errorf("", cfs.Corrupt, "the file is damaged: "+format, args...)
}
