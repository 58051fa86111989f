package schema

import (
	"bytes"
	"encoding/binary"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/repl"
)

// PolicyVersion is the row with the versions of a repl.Policy. It counts only in its pairing and
// epoch.
type PolicyVersion struct {
	Pairing        uint64
	Epoch          repl.PolicyEpoch
	Version, Since repl.Vector

	// Lost is the version at which this site last took a directory from a grant.
	Lost     repl.Vector
	Regained []repl.Regain
}

// Code implements repl.Message.
func (x *PolicyVersion) Code(c *repl.Codec) {
	repl.Uint(c, &x.Epoch)
	for _, v := range [...]*uint64{&x.Pairing, &x.Version[0], &x.Version[1], &x.Since[0], &x.Since[1]} {
		repl.Uint(c, v)
	}
	c.Extension(func() bool { return x.Lost != repl.Vector{} }, func() {
		repl.Uint(c, &x.Lost[0])
		repl.Uint(c, &x.Lost[1])
		repl.List(c, &x.Regained, (*repl.Regain).Code)
	})
}

// QuotaVersionsKey returns the prefix of a volume's QuotaVersionKeys.
func QuotaVersionsKey(v cfs.VolumeID) []byte {
	return SubKey(PrefixPairing, PairingQuotaVersion, uint64(v))
}

// QuotaVersionKey returns the key of the PolicyVersion of the owner at a cfs.OwnerQuota.Position,
// or of the volume itself for position 0.
func QuotaVersionKey(v cfs.VolumeID, position uint64) []byte {
	return binary.BigEndian.AppendUint64(QuotaVersionsKey(v), position)
}

// GrantVersionKey returns the key of the PolicyVersion of a grant.
func GrantVersionKey(name string) []byte { return append(PairingKey(PairingGrantVersion), name...) }

// PolicyChangeKey returns the key of a recent change. Its row is a repl.Policy that has only a key,
// and Removed if the change removed a volume.
func PolicyChangeKey(number uint64) []byte { return SubKey(PrefixPairing, pairingPolicyChange, number) }

func validPolicyRow(k, v []byte) bool {
	switch k[1] {
	case PairingQuotaVersion:
		return len(k) == 18 && DecodeMessage(v, &PolicyVersion{})
	case PairingGrantVersion:
		return cfs.ValidName(string(k[2:])) && DecodeMessage(v, &PolicyVersion{})
	}
	var p repl.Policy
	return len(k) == 10 && !bytes.Equal(k, PolicyChangeKey(0)) && DecodeMessage(v, &p) && p.Valid()
}
