package mountctl

import (
	"encoding/binary"
	"os"

	"github.com/claudefs/claudefs/cfs"
)

const quotaBytes = 72

// Usage is what counts against a quota. A limit of zero is none.
type Usage struct {
	UsedBytes   uint64 `json:"used_bytes"`
	UsedInodes  uint64 `json:"used_inodes"`
	QuotaBytes  uint64 `json:"quota_bytes"`
	QuotaInodes uint64 `json:"quota_inodes"`
}

// Quota is the request and the reply of QuotaCommand. The caller sets ID and Kind.
type Quota struct {
	ID            uint32
	Kind          cfs.OwnerKind
	Counted       bool // the volume counts usage by owner
	_             [2]byte
	Owner, Volume Usage
}

// Encode writes the request or the reply.
func (q Quota) Encode(b []byte) { _, _ = binary.Encode(b, binary.NativeEndian, q) }

// DecodeQuota decodes the request or the reply.
func DecodeQuota(b []byte) (q Quota, _ error) {
	if _, err := binary.Decode(b, binary.NativeEndian, &q); err != nil || q.Kind != cfs.OwnerUser && q.Kind != cfs.OwnerGroup {
		return q, cfs.Errorf("quota", cfs.Invalid, "invalid request of %d bytes for kind %d", len(b), q.Kind)
	}
	return q, nil
}

// ReadQuota returns the usage of an owner in the volume of an open directory. It fails like
// ReadInfo, or with EPERM for an owner that is not the caller's.
func ReadQuota(dir *os.File, kind cfs.OwnerKind, id uint32) (Quota, error) {
	b := make([]byte, quotaBytes)
	Quota{ID: id, Kind: kind}.Encode(b)
	if err := ioctl(dir, QuotaCommand, b); err != nil {
		return Quota{}, err
	}
	return DecodeQuota(b)
}
