package proto

// Op is the number of an operation in a COMPOUND.
type Op uint32

// The operations of NFSv4.1.
const (
	OpAccess             Op = 3
	OpClose              Op = 4
	OpCommit             Op = 5
	OpCreate             Op = 6
	OpDelegPurge         Op = 7
	OpDelegReturn        Op = 8
	OpGetAttr            Op = 9
	OpGetFH              Op = 10
	OpLink               Op = 11
	OpLock               Op = 12
	OpLockT              Op = 13
	OpLockU              Op = 14
	OpLookup             Op = 15
	OpLookupP            Op = 16
	OpNVerify            Op = 17
	OpOpen               Op = 18
	OpOpenAttr           Op = 19
	OpOpenConfirm        Op = 20
	OpOpenDowngrade      Op = 21
	OpPutFH              Op = 22
	OpPutPubFH           Op = 23
	OpPutRootFH          Op = 24
	OpRead               Op = 25
	OpReadDir            Op = 26
	OpReadLink           Op = 27
	OpRemove             Op = 28
	OpRename             Op = 29
	OpRenew              Op = 30
	OpRestoreFH          Op = 31
	OpSaveFH             Op = 32
	OpSecInfo            Op = 33
	OpSetAttr            Op = 34
	OpSetClientID        Op = 35
	OpSetClientIDConfirm Op = 36
	OpVerify             Op = 37
	OpWrite              Op = 38
	OpReleaseLockOwner   Op = 39
	OpBackchannelCtl     Op = 40
	OpBindConnToSession  Op = 41
	OpExchangeID         Op = 42
	OpCreateSession      Op = 43
	OpDestroySession     Op = 44
	OpFreeStateID        Op = 45
	OpGetDirDelegation   Op = 46
	OpGetDeviceInfo      Op = 47
	OpGetDeviceList      Op = 48
	OpLayoutCommit       Op = 49
	OpLayoutGet          Op = 50
	OpLayoutReturn       Op = 51
	OpSecInfoNoName      Op = 52
	OpSequence           Op = 53
	OpSetSSV             Op = 54
	OpTestStateID        Op = 55
	OpWantDelegation     Op = 56
	OpDestroyClientID    Op = 57
	OpReclaimComplete    Op = 58
	OpIllegal            Op = 10044
)

// The operations that minor version 2 adds.
const (
	OpAllocate      Op = 59
	OpCopy          Op = 60
	OpCopyNotify    Op = 61
	OpDeallocate    Op = 62
	OpIOAdvise      Op = 63
	OpLayoutError   Op = 64
	OpLayoutStats   Op = 65
	OpOffloadCancel Op = 66
	OpOffloadStatus Op = 67
	OpReadPlus      Op = 68
	OpSeek          Op = 69
	OpWriteSame     Op = 70
	OpClone         Op = 71
	OpGetXattr      Op = 72
	OpSetXattr      Op = 73
	OpListXattrs    Op = 74
	OpRemoveXattr   Op = 75
)

// The callback operations that the server sends.
const (
	CBLayoutRecall Op = 5
	CBSequence     Op = 11
	CBNotifyLock   Op = 13
)
