package nfsstat

import "strconv"

// Status is an nfsstat3, an nfsstat4 or a mountstat3.
type Status uint32

// The statuses that the server sends or interprets.
const (
	OK                   Status = 0
	ErrPerm              Status = 1
	ErrNoEnt             Status = 2
	ErrIO                Status = 5
	ErrNXIO              Status = 6
	ErrAccess            Status = 13
	ErrExist             Status = 17
	ErrXDev              Status = 18
	ErrNotDir            Status = 20
	ErrIsDir             Status = 21
	ErrInval             Status = 22
	ErrFBig              Status = 27
	ErrNoSpc             Status = 28
	ErrROFS              Status = 30
	ErrMLink             Status = 31
	ErrNameTooLong       Status = 63
	ErrNotEmpty          Status = 66
	ErrDQuot             Status = 69
	ErrStale             Status = 70
	ErrBadHandle         Status = 10001
	ErrNotSync           Status = 10002 // only in NFSv3
	ErrBadCookie         Status = 10003
	ErrNotSupp           Status = 10004
	ErrTooSmall          Status = 10005
	ErrServerFault       Status = 10006
	ErrBadType           Status = 10007
	ErrDelay             Status = 10008 // JUKEBOX in NFSv3
	ErrSame              Status = 10009
	ErrDenied            Status = 10010
	ErrExpired           Status = 10011
	ErrLocked            Status = 10012
	ErrGrace             Status = 10013
	ErrShareDenied       Status = 10015
	ErrClidInUse         Status = 10017
	ErrNoFileHandle      Status = 10020
	ErrMinorVersMismatch Status = 10021
	ErrStaleClientID     Status = 10022
	ErrOldStateID        Status = 10024
	ErrBadStateID        Status = 10025
	ErrNotSame           Status = 10027
	ErrSymlink           Status = 10029
	ErrAttrNotSupp       Status = 10032
	ErrNoGrace           Status = 10033
	ErrReclaimBad        Status = 10034
	ErrReclaimConflict   Status = 10035
	ErrBadXDR            Status = 10036
	ErrLocksHeld         Status = 10037
	ErrOpenMode          Status = 10038
	ErrBadOwner          Status = 10039
	ErrBadName           Status = 10041
	ErrOpIllegal         Status = 10044
	ErrDeadlock          Status = 10045
	ErrAdminRevoked      Status = 10047
	ErrBadIOMode         Status = 10049
	ErrBadSession        Status = 10052
	ErrBadSlot           Status = 10053
	ErrCompleteAlready   Status = 10054
	ErrLayoutUnavailable Status = 10059
	ErrNoMatchingLayout  Status = 10060
	ErrRecallConflict    Status = 10061
	ErrUnknownLayoutType Status = 10062
	ErrSeqMisordered     Status = 10063
	ErrSequencePos       Status = 10064
	ErrReqTooBig         Status = 10065
	ErrRepTooBig         Status = 10066
	ErrRepTooBigToCache  Status = 10067
	ErrRetryUncachedRep  Status = 10068
	ErrTooManyOps        Status = 10070
	ErrOpNotInSession    Status = 10071
	ErrClientIDBusy      Status = 10074
	ErrSeqFalseRetry     Status = 10076
	ErrEncrAlgUnsupp     Status = 10079
	ErrNotOnlyOp         Status = 10081
	ErrWrongType         Status = 10083
	ErrNoXattr           Status = 10095
	ErrXattr2Big         Status = 10096
)

var statusNames = map[Status]string{
	OK:                   "ok",
	ErrPerm:              "perm",
	ErrNoEnt:             "noent",
	ErrIO:                "io",
	ErrNXIO:              "nxio",
	ErrAccess:            "access",
	ErrExist:             "exist",
	ErrXDev:              "xdev",
	ErrNotDir:            "notdir",
	ErrIsDir:             "isdir",
	ErrInval:             "inval",
	ErrFBig:              "fbig",
	ErrNoSpc:             "nospc",
	ErrROFS:              "rofs",
	ErrMLink:             "mlink",
	ErrNameTooLong:       "nametoolong",
	ErrNotEmpty:          "notempty",
	ErrDQuot:             "dquot",
	ErrStale:             "stale",
	ErrBadHandle:         "badhandle",
	ErrNotSync:           "not_sync",
	ErrBadCookie:         "bad_cookie",
	ErrNotSupp:           "notsupp",
	ErrTooSmall:          "toosmall",
	ErrServerFault:       "serverfault",
	ErrBadType:           "badtype",
	ErrDelay:             "delay",
	ErrSame:              "same",
	ErrDenied:            "denied",
	ErrExpired:           "expired",
	ErrLocked:            "locked",
	ErrGrace:             "grace",
	ErrShareDenied:       "share_denied",
	ErrClidInUse:         "clid_inuse",
	ErrNoFileHandle:      "nofilehandle",
	ErrMinorVersMismatch: "minor_vers_mismatch",
	ErrStaleClientID:     "stale_clientid",
	ErrOldStateID:        "old_stateid",
	ErrBadStateID:        "bad_stateid",
	ErrNotSame:           "not_same",
	ErrSymlink:           "symlink",
	ErrAttrNotSupp:       "attrnotsupp",
	ErrNoGrace:           "no_grace",
	ErrReclaimBad:        "reclaim_bad",
	ErrReclaimConflict:   "reclaim_conflict",
	ErrBadXDR:            "badxdr",
	ErrLocksHeld:         "locks_held",
	ErrOpenMode:          "openmode",
	ErrBadOwner:          "badowner",
	ErrBadName:           "badname",
	ErrOpIllegal:         "op_illegal",
	ErrDeadlock:          "deadlock",
	ErrAdminRevoked:      "admin_revoked",
	ErrBadIOMode:         "badiomode",
	ErrBadSession:        "badsession",
	ErrBadSlot:           "badslot",
	ErrCompleteAlready:   "complete_already",
	ErrLayoutUnavailable: "layoutunavailable",
	ErrNoMatchingLayout:  "nomatching_layout",
	ErrRecallConflict:    "recallconflict",
	ErrUnknownLayoutType: "unknown_layouttype",
	ErrSeqMisordered:     "seq_misordered",
	ErrSequencePos:       "sequence_pos",
	ErrReqTooBig:         "req_too_big",
	ErrRepTooBig:         "rep_too_big",
	ErrRepTooBigToCache:  "rep_too_big_to_cache",
	ErrRetryUncachedRep:  "retry_uncached_rep",
	ErrTooManyOps:        "too_many_ops",
	ErrOpNotInSession:    "op_not_in_session",
	ErrClientIDBusy:      "clientid_busy",
	ErrSeqFalseRetry:     "seq_false_retry",
	ErrEncrAlgUnsupp:     "encr_alg_unsupp",
	ErrNotOnlyOp:         "not_only_op",
	ErrWrongType:         "wrong_type",
	ErrNoXattr:           "noxattr",
	ErrXattr2Big:         "xattr2big",
}

// String returns the name of the status in lower case and without its prefix.
func (s Status) String() string {
	if name, ok := statusNames[s]; ok {
		return name
	}
	return strconv.FormatUint(uint64(s), 10)
}

// Error is like String. It lets a function return a status other than OK as its error.
func (s Status) Error() string { return s.String() }
