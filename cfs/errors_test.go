package cfs

import (
	"errors"
	"io/fs"
	"testing"
)

func TestKindsMatchStandardErrors(t *testing.T) {
	want := map[Kind]error{
		NotFound: fs.ErrNotExist, Exists: fs.ErrExist, NotEmpty: fs.ErrExist,
		Permission: fs.ErrPermission, Access: fs.ErrPermission, Denied: fs.ErrPermission,
		Unsupported: errors.ErrUnsupported,
	}
	for k := KindOK; k <= kindEnd; k++ {
		for _, err := range []error{k, E("open", k, nil), &fs.PathError{Err: Errorf("open", k, "why")}} {
			for _, target := range []error{fs.ErrNotExist, fs.ErrExist, fs.ErrPermission, errors.ErrUnsupported} {
				if got := errors.Is(err, target); got != (want[k] == target) {
					t.Errorf("errors.Is(%T of kind %s, %v) = %v", err, k.Name(), target, got)
				}
			}
		}
	}
}
