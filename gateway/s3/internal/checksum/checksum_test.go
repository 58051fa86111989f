package checksum

import (
	"slices"
	"testing"

	"github.com/aws/aws-sdk-go-v2/service/s3/types"
)

func sumOf(a Algorithm, data []byte) Sum {
	h := NewHash(a)
	h.Write(data)
	return Of(a, h)
}

func TestCRCCheckValues(t *testing.T) {
	for a, want := range map[Algorithm]string{
		"CRC32":     "y/Q5Jg==",     // cbf43926
		"CRC32C":    "4waSgw==",     // e3069283
		"CRC64NVME": "rosUhgp5mIg=", // ae8b14860a799888
	} {
		if got := sumOf(a, []byte("123456789")).Value; got != want {
			t.Errorf("%s = %s, want %s", a, got, want)
		}
	}
}

func TestEveryAlgorithmHasAHashAndAField(t *testing.T) {
	for _, a := range Default.Values() {
		var part types.CompletedPart
		want := Sum{Algorithm: a, Value: sumOf(a, nil).Value}
		want.SetField(&part)
		if got := Fields(&part); !slices.Equal(got, []Sum{want}) {
			t.Errorf("Fields = %v, want %v", got, want)
		}
	}
}

func FuzzCombineMatchesWholeCRC(f *testing.F) {
	f.Add([]byte("first"), []byte{}, make([]byte, 70001))
	f.Add([]byte{}, []byte{0}, []byte("last"))
	f.Fuzz(func(t *testing.T, x, y, z []byte) {
		for _, a := range []Algorithm{"CRC32", "CRC32C", "CRC64NVME"} {
			var parts []Part
			for _, data := range [][]byte{x, y, z} {
				parts = append(parts, Part{sumOf(a, data).Value, uint64(len(data))})
			}
			got, err := Combine(a, types.ChecksumTypeFullObject, parts)
			if want := sumOf(a, slices.Concat(x, y, z)); err != nil || got != want {
				t.Errorf("Combine = %v, %v; want %v", got, err, want)
			}
		}
	})
}

func TestCombineComposite(t *testing.T) {
	got, err := Combine("CRC32", types.ChecksumTypeComposite, []Part{{"MTIzNA==", 1}, {"NTY3OA==", 1}})
	if want := sumOf("CRC32", []byte("12345678")).Value + "-2"; err != nil || got.Value != want {
		t.Errorf("Combine = %v, %v; want %s", got, err, want)
	}
}

func TestCombineRejectsBadInput(t *testing.T) {
	for _, in := range []Sum{
		{"SHA1", types.ChecksumTypeFullObject, sumOf("SHA1", nil).Value},
		{"CRC32", types.ChecksumTypeFullObject, sumOf("SHA1", nil).Value},
		{"CRC32", types.ChecksumTypeComposite, "not base64"},
		{"ROT13", types.ChecksumTypeComposite, ""},
	} {
		if got, err := Combine(in.Algorithm, in.Type, []Part{{Value: in.Value}}); err == nil {
			t.Errorf("Combine(%v) = %v, want an error", in, got)
		}
	}
}
