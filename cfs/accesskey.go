package cfs

import "strings"

// The limits of access keys.
const (
	MaxAccessKeys      = 10000 // in a cluster
	MaxAccessKeyGroups = 256   // supplementary groups of one key
	maxAccessKeyText   = 128   // bytes of an ID or a secret
)

// AccessKey is an S3 access key. Requests signed with it act as a POSIX user.
type AccessKey struct {
	ID        string
	Secret    string
	Name      string // a description for administrators
	UID, GID  uint32
	Groups    []uint32
	CreatedNS int64
}

// Cred returns the credentials that the key's requests act with.
func (k *AccessKey) Cred() Cred { return Cred{UID: k.UID, GID: k.GID, Groups: k.Groups} }

// Check returns an Invalid error if the key cannot be stored. The error never contains the secret.
func (k *AccessKey) Check() error {
	const op = "check access key"
	switch {
	case !ValidAccessKeyID(k.ID):
		return Errorf(op, Invalid, "the ID must have 1 to %d letters and digits", maxAccessKeyText)
	case k.Secret == "" || len(k.Secret) > maxAccessKeyText:
		return Errorf(op, Invalid, "the secret must have 1 to %d bytes", maxAccessKeyText)
	case len(k.Name) > MaxName:
		return Errorf(op, Invalid, "the name has %d bytes; the limit is %d", len(k.Name), MaxName)
	case len(k.Groups) > MaxAccessKeyGroups:
		return Errorf(op, Invalid, "%d supplementary groups exceed the limit of %d", len(k.Groups), MaxAccessKeyGroups)
	}
	return nil
}

// ValidAccessKeyID reports whether id has the form of an access key's ID.
func ValidAccessKeyID(id string) bool {
	return id != "" && len(id) <= maxAccessKeyText && !strings.ContainsFunc(id, func(r rune) bool {
		return (r < '0' || r > '9') && (r < 'A' || r > 'Z') && (r < 'a' || r > 'z')
	})
}
