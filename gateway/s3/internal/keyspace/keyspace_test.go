package keyspace

import (
	"fmt"
	"maps"
	"path"
	"reflect"
	"strings"
	"testing"

	"github.com/versity/versitygw/s3err"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/gateway/s3/internal/checksum"
)

func TestCheckKey(t *testing.T) {
	long := strings.Repeat("x", cfs.MaxName)
	for want, keys := range map[string][]string{
		"":                {"a", "a/", "a/b", "...", "..a/.b", " ", `a\b`, "\xff", long + "/" + long},
		"InvalidArgument": {"", "/", "/a", "a//b", "a//", ".", "..", "a/./b", "a/../b", "a/../", "a\x00"},
		"KeyTooLongError": {long + "x", "a/" + long + "x/b", strings.Repeat("a/", 512) + "a"},
	} {
		for _, key := range keys {
			got := ""
			if err := CheckKey(key); err != nil {
				got = S3Error(err).BaseError().Code
			}
			if got != want {
				t.Errorf("CheckKey(%.20q) = %q, want %q", key, got, want)
			}
		}
	}
}

func FuzzValidKeyIsCleanPath(f *testing.F) {
	for _, key := range []string{"a/b", "a/", "../a", "a//b", "/"} {
		f.Add(key)
	}
	f.Fuzz(func(t *testing.T, key string) {
		if CheckKey(key) != nil {
			return
		}
		dirs, name := splitKey(key)
		if got := path.Join("/bucket", path.Join(dirs...), name); got != "/bucket/"+strings.TrimSuffix(key, "/") {
			t.Errorf("key %q names %q", key, got)
		}
	})
}

func TestLargestDigestFits(t *testing.T) {
	d := Digest{ETag: strings.Repeat("e", 40), UploadID: strings.Repeat("u", 36)}
	d.Checksum = checksum.Sum{Algorithm: "SHA512", Type: "COMPOSITE", Value: strings.Repeat("c", 94)}
	for i := range uint64(MaxParts) {
		d.Parts, d.SizeBytes = d.Parts.Append(5<<30-i), d.SizeBytes+5<<30-i
	}
	encoded := d.Encode()
	if got, ok := ParseDigest(encoded); !ok || !reflect.DeepEqual(got, d) || len(encoded) > cfs.MaxXattrValue {
		t.Errorf("a digest of %d bytes does not fit or does not round-trip (valid: %v)", len(encoded), ok)
	}
}

// The encoding is a stored format.
func TestDigestEncoding(t *testing.T) {
	d := Digest{
		SizeBytes: 301, ETag: "e", Checksum: checksum.Sum{Algorithm: "a", Type: "t", Value: "v"},
		DefaultChecksum: "d", UploadID: "u", Parts: PartSizes{}.Append(100).Append(100).Append(101),
	}
	if got, want := string(d.Encode()), "\x01\xad\x02\x01e\x01a\x01t\x01v\x01d\x01u\x02\x64\x01\x65"; got != want {
		t.Errorf("Encode = %q, want %q", got, want)
	}
}

func FuzzParseDigest(f *testing.F) {
	f.Add((&Digest{SizeBytes: 7, ETag: emptyETag, Parts: PartSizes{{2, 3}, {1, 1}}}).Encode())
	f.Add((&Digest{SizeBytes: 7, Parts: PartSizes{{1 << 62, 4}}}).Encode())
	f.Add([]byte{digestVersion, 0, 200})
	f.Fuzz(func(t *testing.T, b []byte) {
		d, ok := ParseDigest(b)
		if !ok {
			return
		}
		if again, ok := ParseDigest(d.Encode()); !ok || !reflect.DeepEqual(again, d) {
			t.Errorf("%+v becomes %+v", d, again)
		}
		if n := d.Parts.Count(); n > 0 {
			if off, size := d.Parts.Range(n - 1); n > MaxParts || off+size != d.SizeBytes {
				t.Errorf("%d parts end at %d, size is %d", n, off+size, d.SizeBytes)
			}
		}
	})
}

func FuzzParsePairs(f *testing.F) {
	f.Add([]byte("a=b&c=%0d%0aSet-Cookie:+x&%zz&=&d"))
	f.Add([]byte("big=" + strings.Repeat("x", maxPairsBytes)))
	f.Fuzz(func(t *testing.T, b []byte) {
		m := Metadata{Tags: parsePairs(b)}
		if err := m.Check(); err != nil {
			t.Errorf("parsed pairs are invalid: %v", err)
		}
		if again := parsePairs(m.Tags.Encode()); !maps.Equal(again, m.Tags) {
			t.Errorf("%q becomes %q", m.Tags, again)
		}
	})
}

func TestS3Error(t *testing.T) {
	for err, want := range map[error]string{
		cfs.E("open", cfs.Access, nil):                                      "AccessDenied",
		cfs.E("open", cfs.Stale, nil):                                       "NoSuchKey",
		cfs.E("open", cfs.Unavailable, nil):                                 "ServiceUnavailable",
		cfs.E("read", cfs.Corrupt, nil):                                     "InternalError",
		fmt.Errorf("wrapped: %w", s3err.GetAPIError(s3err.ErrNoSuchUpload)): "NoSuchUpload",
	} {
		if got := S3Error(err).BaseError().Code; got != want {
			t.Errorf("S3Error(%v) = %s, want %s", err, got, want)
		}
	}
}
