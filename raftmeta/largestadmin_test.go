package raftmeta

import (
	"bytes"
	"fmt"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/repl"
	"github.com/claudefs/claudefs/raftmeta/fsm"
	"github.com/claudefs/claudefs/raftmeta/internal/topology"
)

// tableRows is the size of the tables of credentials and policies in these cases. An insertion
// scans its table, so filling one takes quadratic time. The largest may have 16 Ki rows, which one
// step can scan.
const tableRows = 256

// largestAdminCommands are like largestCommands, for the cluster's configuration.
var largestAdminCommands = map[string]func(w *workbench) []cfs.Op{
	"set_node":   only(opsOf(fsm.MaxOps, nodeOp)...),
	"set_device": only(opsOf(fsm.MaxOps, func(i int) cfs.Op { return deviceOp(0, i) })...),
	"set_groups": func(w *workbench) []cfs.Op {
		w.addNodes(100, 12)
		return []cfs.Op{w.planGroups()}
	},
	"drop_groups": func(w *workbench) []cfs.Op {
		w.addNodes(100, 12)
		op := w.planGroups()
		for i := range op.Groups {
			op.Groups[i].Writable = false
		}
		w.do(op)
		return []cfs.Op{{Kind: cfs.OpDropGroups, Groups: w.clusterMap().Groups[:topology.MaxDroppedGroups]}}
	},
	"remove_node": func(w *workbench) []cfs.Op {
		w.addNodes(100, 12)
		w.do(w.planGroups(), nodeOp(100), deviceOp(100, 0))
		return []cfs.Op{{Kind: cfs.OpRemoveNode, Node: nodeOp(100).Node}}
	},
	"set_job": func(w *workbench) []cfs.Op {
		w.addNodes(32, 8)
		return opsOf(fsm.MaxOps, func(i int) cfs.Op {
			return cfs.Op{Kind: cfs.OpSetJob, Job: cfs.Job{Device: deviceOp(i/8, i%8).Device.ID, Kind: cfs.JobRebuild, State: cfs.JobRunning}}
		})
	},
	"fill_done": func(w *workbench) []cfs.Op {
		w.addNodes(4, 2)
		g, target := w.group, deviceOp(3, 0).Device
		g.Writable, g.Slots[0] = false, cfs.Slot{Device: target.ID, Source: g.Slots[0].Device, Filling: true}
		w.do(cfs.Op{Kind: cfs.OpSetGroups, Groups: []cfs.PG{g}, MapVersion: w.clusterMap().Version})
		return []cfs.Op{{Kind: cfs.OpFillDone, Device: target, Groups: w.clusterMap().Groups[:1]}}
	},
	"set_replica": func(w *workbench) []cfs.Op {
		b := w.store.NewBatch()
		w.must(fsm.Found(b, w.index, []fsm.Member{{ID: 1, Addr: "n:1"}}), b.Commit(), b.Close())
		return []cfs.Op{{Kind: cfs.OpSetReplica, Node: cfs.Node{ID: 1}, Value: bytes.Repeat([]byte{1}, len(cfs.UUID{}))}}
	},
	"set_level": func(w *workbench) []cfs.Op { // This upgrade migrates every entry.
		*w = *newWorkbench(w.tb, cfs.LevelBase)
		w.files(5000, 0)
		return []cfs.Op{{Kind: cfs.OpSetLevel, Level: cfs.MaxLevel}}
	},
	"set_settings": func(w *workbench) []cfs.Op {
		w.addNodes(100, 12)
		return []cfs.Op{{Kind: cfs.OpSetSettings, Settings: w.clusterMap().Settings}}
	},
	"set_inline_limit": only(cfs.Op{Kind: cfs.OpSetInlineLimit, Index: 1 << 40}),
	"set_ca":           only(cfs.Op{Kind: cfs.OpSetCA, CA: benchCA}),
	"add_token":        fillTable(tokenOp),
	"use_token": func(w *workbench) []cfs.Op {
		w.do(opsOf(tableRows, tokenOp)...)
		return fillTable(func(i int) cfs.Op {
			return cfs.Op{Kind: cfs.OpUseToken, Token: tokenOp(i).Token, Enrolled: cfs.Enrolled{Key: keyID(i), Name: "host"}}
		})(w)
	},
	"revoke":         fillTable(func(i int) cfs.Op { return cfs.Op{Kind: cfs.OpRevoke, Name: keyID(i)} }),
	"add_access_key": fillTable(accessKeyOp),
	"remove_access_key": func(w *workbench) []cfs.Op {
		w.do(opsOf(tableRows, accessKeyOp)...)
		return []cfs.Op{{Kind: cfs.OpRemoveAccessKey, Name: accessKeyOp(0).Name}}
	},
	"add_data_key": fillTable(func(int) cfs.Op { return cfs.Op{Kind: cfs.OpAddDataKey, Value: []byte("key")} }),
	"set_mute":     fillTable(func(i int) cfs.Op { return fsm.SetMuteOp(cfs.Mute{Code: fmt.Sprint(i)}) }),
	"set_client_limit": fillTable(func(i int) cfs.Op {
		return fsm.SetClientLimitOp(cfs.ClientLimit{Key: keyID(i), Limit: cfs.RateLimit{Ops: 1}})
	}),
	"set_grant": func(w *workbench) []cfs.Op {
		volume := w.do(cfs.Op{Kind: cfs.OpSetVolume, Ino: w.dir, Exclusive: true})[0].Attr.Volume
		return fillTable(func(i int) cfs.Op {
			return fsm.SetGrantOp(&cfs.Grant{
				ID: cfs.GrantID(i + 1), Name: fmt.Sprint("team", i), Volumes: []cfs.GrantVolume{{Volume: volume, Root: w.dir, Mode: cfs.GrantReadWrite}},
			})
		})(w)
	},
	"merge_policy": func(w *workbench) []cfs.Op {
		w.pair()
		w.do(cfs.Op{Kind: cfs.OpSetReplication, Value: repl.Encode(&repl.Config{Revision: 2, Pairing: benchPairing, Policies: 1})})
		update := repl.PolicyUpdate{Pairing: benchPairing, Epoch: 1}
		for user := range uint32(repl.MaxPolicyBatch) {
			p := readBench(w, func(r fsm.Reader) (repl.Policy, error) {
				return fsm.NewReplica(r).Policies().Get(repl.PolicyKey{Dir: cfs.RootIno, Kind: cfs.OwnerUser, ID: user}), nil
			})
			update.Was = append(update.Was, p)
			p.Quota.Inodes, p.Version = 5, repl.Vector{0, 1}
			update.Now = append(update.Now, p)
		}
		return []cfs.Op{{Kind: cfs.OpMergePolicy, Ino: cfs.RootIno, Value: repl.Encode(&update)}}
	},
}

// fillTable measures the last of many insertions.
func fillTable(insert func(i int) cfs.Op) func(*workbench) []cfs.Op {
	return func(w *workbench) []cfs.Op { return lastOf(w, opsOf(tableRows, insert)) }
}

func keyID(i int) string { return fmt.Sprintf("%032x", i) }

func tokenOp(i int) cfs.Op {
	return cfs.Op{Kind: cfs.OpAddToken, Token: cfs.Token{ID: fmt.Sprint(i), Role: cfs.RoleClient, ExpiresNS: 1 << 60, Hash: make([]byte, 32)}}
}

func accessKeyOp(i int) cfs.Op {
	return fsm.AddAccessKeyOp(&cfs.AccessKey{ID: fmt.Sprint("KEY", i), Secret: "secret"})
}
