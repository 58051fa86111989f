package export

import (
	"errors"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/perm"
)

// The rights of ACCESS. NFSv3 has those in FileRights, and NFSv4.2 adds the others.
const (
	rightRead = 1 << iota
	rightLookup
	rightModify
	rightExtend
	rightDelete
	rightExecute
	rightReadXattr
	rightWriteXattr
	rightListXattrs

	FileRights = rightReadXattr - 1
)

// accessRule gives the permissions that some rights need.
type accessRule struct{ rights, want uint32 }

var (
	fileRules = []accessRule{
		{rightRead | rightReadXattr | rightListXattrs, perm.Read},
		{rightModify | rightExtend | rightWriteXattr, perm.Write},
		{rightExecute, perm.Exec},
	}
	dirRules = []accessRule{
		{rightRead | rightReadXattr | rightListXattrs, perm.Read},
		{rightModify | rightExtend | rightDelete, perm.Write | perm.Exec},
		{rightWriteXattr, perm.Write},
		{rightLookup, perm.Exec},
	}
)

// Access evaluates an ACCESS request. It returns the asked rights that apply to the file's type,
// and those of them that the caller has. check tests permissions as vfs.FS.Access does.
func Access(a *cfs.Attr, asked uint32, check func(want uint32) error) (supported, allowed uint32, _ error) {
	rules := fileRules
	if a.IsDir() {
		rules = dirRules
	}
	for _, rule := range rules {
		rights := rule.rights & asked
		if rights == 0 {
			continue
		}
		supported |= rights
		if err := check(rule.want); err == nil {
			allowed |= rights
		} else if !errors.Is(err, cfs.Access) && !errors.Is(err, cfs.ReadOnly) {
			return 0, 0, err
		}
	}
	return supported, allowed, nil
}
