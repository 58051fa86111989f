package nfs4

import (
	"context"

	"github.com/claudefs/claudefs/gateway/nfs/internal/nfs4/proto"
	"github.com/claudefs/claudefs/gateway/nfs/internal/nfsstat"
)

// operation describes one operation of COMPOUND.
type operation struct {
	name string
	// run reads the arguments and, if it succeeds, appends the results. It is nil if the operation
	// is not supported.
	run   func(*compound, context.Context) nfsstat.Status
	flags opFlags
}

type opFlags uint8

const (
	sessionless opFlags = 1 << iota // It may be sent alone, without SEQUENCE.
	needsHandle                     // It acts on the current file handle.
	changes                         // It must not be executed twice.
	metadata                        // It is a step in the sense of package contact.
	mayCreate                       // It is such a step if it creates a file.
)

// illegalOp is the index that stands for all undefined operation numbers.
const illegalOp = 0

// Operations returns the names of the operations, by number.
func Operations() (names []string) {
	for _, op := range operations {
		names = append(names, op.name)
	}
	return names
}

// operations holds the operations by number.
var operations = [...]operation{
	illegalOp:                  {name: "illegal"},
	proto.OpAccess:             {"access", (*compound).access, needsHandle},
	proto.OpClose:              {"close", (*compound).close, needsHandle | changes},
	proto.OpCommit:             {"commit", (*compound).commit, needsHandle},
	proto.OpCreate:             {"create", (*compound).create, needsHandle | changes | metadata},
	proto.OpDelegPurge:         {name: "delegpurge"},
	proto.OpDelegReturn:        {name: "delegreturn"},
	proto.OpGetAttr:            {"getattr", (*compound).getAttr, needsHandle},
	proto.OpGetFH:              {"getfh", (*compound).getFH, needsHandle},
	proto.OpLink:               {"link", (*compound).link, needsHandle | changes | metadata},
	proto.OpLock:               {"lock", (*compound).lock, needsHandle | changes},
	proto.OpLockT:              {"lockt", (*compound).lockTest, needsHandle},
	proto.OpLockU:              {"locku", (*compound).unlock, needsHandle | changes},
	proto.OpLookup:             {"lookup", (*compound).lookup, needsHandle},
	proto.OpLookupP:            {"lookupp", (*compound).lookupParent, needsHandle},
	proto.OpNVerify:            {"nverify", (*compound).verifyChanged, needsHandle},
	proto.OpOpen:               {"open", (*compound).open, needsHandle | changes | mayCreate},
	proto.OpOpenAttr:           {name: "openattr"},
	proto.OpOpenConfirm:        {name: "open_confirm"},
	proto.OpOpenDowngrade:      {"open_downgrade", (*compound).openDowngrade, needsHandle | changes},
	proto.OpPutFH:              {"putfh", (*compound).putFH, 0},
	proto.OpPutPubFH:           {"putpubfh", (*compound).putRootFH, 0},
	proto.OpPutRootFH:          {"putrootfh", (*compound).putRootFH, 0},
	proto.OpRead:               {"read", (*compound).read, needsHandle},
	proto.OpReadDir:            {"readdir", (*compound).readDir, needsHandle},
	proto.OpReadLink:           {"readlink", (*compound).readLink, needsHandle},
	proto.OpRemove:             {"remove", (*compound).remove, needsHandle | changes | metadata},
	proto.OpRename:             {"rename", (*compound).rename, needsHandle | changes | metadata},
	proto.OpRenew:              {name: "renew"},
	proto.OpRestoreFH:          {"restorefh", (*compound).restoreFH, 0},
	proto.OpSaveFH:             {"savefh", (*compound).saveFH, needsHandle},
	proto.OpSecInfo:            {"secinfo", (*compound).secInfo, needsHandle},
	proto.OpSetAttr:            {"setattr", (*compound).setAttr, needsHandle | changes | metadata},
	proto.OpSetClientID:        {name: "setclientid"},
	proto.OpSetClientIDConfirm: {name: "setclientid_confirm"},
	proto.OpVerify:             {"verify", (*compound).verify, needsHandle},
	proto.OpWrite:              {"write", (*compound).write, needsHandle | changes},
	proto.OpReleaseLockOwner:   {name: "release_lockowner"},
	proto.OpBackchannelCtl:     {"backchannel_ctl", (*compound).backchannelCtl, 0},
	proto.OpBindConnToSession:  {"bind_conn", (*compound).bindConn, sessionless},
	proto.OpExchangeID:         {"exchange_id", (*compound).exchangeID, sessionless},
	proto.OpCreateSession:      {"create_session", (*compound).createSession, sessionless},
	proto.OpDestroySession:     {"destroy_session", (*compound).destroySession, sessionless},
	proto.OpFreeStateID:        {"free_stateid", (*compound).freeStateID, 0},
	proto.OpGetDirDelegation:   {name: "get_dir_deleg"},
	proto.OpGetDeviceInfo:      {"getdeviceinfo", (*compound).getDeviceInfo, 0},
	proto.OpGetDeviceList:      {name: "getdevicelist"},
	proto.OpLayoutCommit:       {"layoutcommit", (*compound).layoutCommit, needsHandle},
	proto.OpLayoutGet:          {"layoutget", (*compound).layoutGet, needsHandle},
	proto.OpLayoutReturn:       {"layoutreturn", (*compound).layoutReturn, 0},
	proto.OpSecInfoNoName:      {"secinfo_no_name", (*compound).secInfoNoName, needsHandle},
	proto.OpSequence:           {"sequence", (*compound).sequence, 0},
	proto.OpSetSSV:             {name: "set_ssv"},
	proto.OpTestStateID:        {"test_stateid", (*compound).testStateID, 0},
	proto.OpWantDelegation:     {name: "want_delegation"},
	proto.OpDestroyClientID:    {"destroy_clientid", (*compound).destroyClientID, sessionless},
	proto.OpReclaimComplete:    {"reclaim_complete", (*compound).reclaimComplete, 0},

	proto.OpAllocate:      {name: "allocate"},
	proto.OpCopy:          {name: "copy"},
	proto.OpCopyNotify:    {name: "copy_notify"},
	proto.OpDeallocate:    {name: "deallocate"},
	proto.OpIOAdvise:      {name: "io_advise"},
	proto.OpLayoutError:   {name: "layouterror"},
	proto.OpLayoutStats:   {name: "layoutstats"},
	proto.OpOffloadCancel: {name: "offload_cancel"},
	proto.OpOffloadStatus: {name: "offload_status"},
	proto.OpReadPlus:      {name: "read_plus"},
	proto.OpSeek:          {name: "seek"},
	proto.OpWriteSame:     {name: "write_same"},
	proto.OpClone:         {name: "clone"},
	proto.OpGetXattr:      {"getxattr", (*compound).getXattr, needsHandle},
	proto.OpSetXattr:      {"setxattr", (*compound).setXattr, needsHandle | changes | metadata},
	proto.OpListXattrs:    {"listxattrs", (*compound).listXattrs, needsHandle},
	proto.OpRemoveXattr:   {"removexattr", (*compound).removeXattr, needsHandle | changes | metadata},
}
