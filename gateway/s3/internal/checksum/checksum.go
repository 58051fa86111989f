package checksum

import (
	"crypto/md5"
	"crypto/sha1"
	"crypto/sha256"
	"crypto/sha512"
	"encoding/base64"
	"hash"
	"hash/crc32"
	"reflect"

	"github.com/aws/aws-sdk-go-v2/service/s3/types"
	"github.com/cespare/xxhash/v2"
	"github.com/minio/crc64nvme"
	"github.com/zeebo/xxh3"
)

// Algorithm is the name of an algorithm in the API, such as "CRC32C".
type Algorithm = types.ChecksumAlgorithm

// Default is the algorithm for objects whose writer does not choose one.
const Default = types.ChecksumAlgorithmCrc64nvme

// Sum is a checksum. The zero value means that there is none.
type Sum struct {
	Algorithm Algorithm
	Type      types.ChecksumType
	// Value is in base64. A composite value ends with "-" and the number of parts.
	Value string
}

// NewHash returns a hash for an algorithm, or nil if the algorithm is unknown.
func NewHash(a Algorithm) hash.Hash {
	switch a {
	case types.ChecksumAlgorithmCrc32:
		return crc32.NewIEEE()
	case types.ChecksumAlgorithmCrc32c:
		return crc32.New(crc32.MakeTable(crc32.Castagnoli))
	case types.ChecksumAlgorithmCrc64nvme:
		return crc64nvme.New()
	case types.ChecksumAlgorithmMd5:
		return md5.New()
	case types.ChecksumAlgorithmSha1:
		return sha1.New()
	case types.ChecksumAlgorithmSha256:
		return sha256.New()
	case types.ChecksumAlgorithmSha512:
		return sha512.New()
	case types.ChecksumAlgorithmXxhash64:
		return xxhash.New()
	case types.ChecksumAlgorithmXxhash3:
		return xxh3.New()
	case types.ChecksumAlgorithmXxhash128:
		return xxh3.New128()
	}
	return nil
}

// Of returns the full-object checksum of the bytes written to h, which is a hash for a.
func Of(a Algorithm, h hash.Hash) Sum {
	return Sum{a, types.ChecksumTypeFullObject, base64.StdEncoding.EncodeToString(h.Sum(nil))}
}

// Fields returns the checksums that are set in a struct with a field "Checksum<algorithm>" for each
// algorithm. request points to the struct. The results have no Type.
func Fields(request any) []Sum {
	var sums []Sum
	v := reflect.ValueOf(request).Elem()
	for _, a := range Default.Values() {
		if p := field(v, a); p != nil && *p != nil && **p != "" {
			sums = append(sums, Sum{Algorithm: a, Value: **p})
		}
	}
	return sums
}

// SetField stores the value in its algorithm's field of the struct that response points to.
func (s Sum) SetField(response any) {
	if p := field(reflect.ValueOf(response).Elem(), s.Algorithm); p != nil {
		*p = &s.Value
	}
}

func field(v reflect.Value, a Algorithm) **string {
	f := v.FieldByName("Checksum" + string(a))
	if !f.IsValid() {
		return nil
	}
	p, _ := f.Addr().Interface().(**string)
	return p
}
