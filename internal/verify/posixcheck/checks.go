package posixcheck

import "testing"

// Semantics holds the checks of POSIX and Linux behaviour, by name. Each one needs root, and its
// own empty directory of mode 0777, whose paths on two mounts are a and b. Some change the umask or
// the working directory, so they cannot run in parallel.
var Semantics = map[string]func(t *testing.T, a, b string){
	"mmap":             checkMmap,
	"O_DIRECT":         checkDirectIO,
	"O_APPEND":         checkAppend,
	"sparse":           checkSparse,
	"fallocate":        checkFallocate,
	"copy_file_range":  checkCopyRange,
	"xattr":            checkXattrs,
	"ACL":              checkACLs,
	"O_TMPFILE":        checkTmpfile,
	"renameat2":        checkRenameFlags,
	"times":            checkTimes,
	"special files":    checkSpecialFiles,
	"unlink open":      checkUnlinkedOpen,
	"umask":            checkUmask,
	"truncate by path": checkTruncateByPath,
	"lock after close": checkLockAfterClose,
	"kill privileges":  checkPrivileges,
	"inotify":          checkInotify,
	"relatime":         checkRelatime,
	"permission":       checkPermissions,
	"readdir and seek": checkReaddir,
}

// SkippedPosixtests holds the cases of go-fuse's posixtest that do not apply, with the reasons.
// go-fuse skips them too.
var SkippedPosixtests = map[string]string{
	"FcntlFlockLocksFile": "expects two descriptors of one process to exclude each other, which POSIX locks do not",
	"OpenSymlinkRace":     "replaces a name so fast that the kernel's single retry after ESTALE can fail",
}
