package policy

import (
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
