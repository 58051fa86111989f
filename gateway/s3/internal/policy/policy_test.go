package policy

import (
	"strings"
	"testing"

	"github.com/versity/versitygw/auth"
)

// FuzzEffective checks that a policy that is accepted is also enforced, with all its statements.
func FuzzEffective(f *testing.F) {
	for _, rest := range []string{``, `,"NotAction":1`, `,"effect":"Allow"`, `,"Condition":null`, `,"Condition":{"Bool":{"aws:SecureTransport":[false]}}`} {
		f.Add([]byte(`{"Statement":[{"Effect":"Deny","Principal":{"AWS":"*"},"Action":"s3:*","Resource":"arn:aws:s3:::b/*"` + rest + `}]}`))
	}
	f.Fuzz(func(t *testing.T, document []byte) {
		effective, broadened, err := Effective(document, "b")
		want, invalid := auth.ParsePolicyDocument(document)
		if Check(document, "b") != nil || invalid != nil {
			return
		}
		if got, invalid := auth.ParsePolicyDocument(effective); err != nil || broadened || invalid != nil || len(got.Statement) != len(want.Statement) {
			t.Errorf("Effective = %s, %v; parsing it returns %v", effective, err, invalid)
		}
	})
}

// FuzzOriginals checks that the originals of a key are bounded, and keep its number of components.
func FuzzOriginals(f *testing.F) {
	for _, key := range []string{"a/b", ".a.cfs-conflict-s-1/.b.cfs-conflict-s-2/", ".cfs-moving-1/x", ".a.cfs-c"} {
		f.Add(key)
	}
	f.Fuzz(func(t *testing.T, key string) {
		originals, _ := Originals(key)
		if len(originals) >= maxOriginals {
			t.Errorf("%q has %d originals", key, len(originals))
		}
		for _, other := range append(originals, CopyPrefixes(key)...) {
			if other == key || strings.Count(other, "/") != strings.Count(key, "/") {
				t.Errorf("%q has the original %q", key, other)
			}
		}
	})
}
