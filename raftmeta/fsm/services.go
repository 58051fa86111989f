package fsm

import (
	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/ops"
	"github.com/claudefs/claudefs/raftmeta/fsm/internal/schema"
	"github.com/claudefs/claudefs/raftmeta/fsm/internal/txn"
)

// serviceTable maintains the rows of services; see cfs.ServiceStep.
type serviceTable struct {
	*command
	// session is the record of the command's session, which Machine.Apply stores again afterwards.
	session *schema.Session
}

// apply executes an OpService.
func (st serviceTable) apply(op *cfs.Op, res *cfs.Result) cfs.Kind {
	asked := ops.AsService(op)
	if cfs.CheckServiceName(asked.Name) != nil || !st.features().contained {
		return cfs.Invalid
	}
	service, exists := txn.Load(&st.View, schema.ServiceKey(asked.Name), schema.DecodeService)
	switch step := asked.Step; {
	case step == cfs.ServiceTake:
		if !exists && st.Count(schema.ServiceKey(""), schema.After(schema.ServiceKey(""))) >= cfs.MaxServices {
			return cfs.NoSpace
		}
		return st.take(asked, service, res)
	case step != cfs.ServiceAdd && step != cfs.ServiceRemove, checkName(asked.Record) != cfs.KindOK:
		return cfs.Invalid
	case service.Holder != st.sess:
		return cfs.NoLease
	default:
		return st.setRecord(asked.Name, service, asked.Record, step == cfs.ServiceAdd)
	}
}

func (st serviceTable) take(asked ops.Service, service schema.Service, res *cfs.Result) cfs.Kind {
	switch {
	case st.session.Service != "" && st.session.Service != asked.Name:
		return cfs.Invalid
	case service.Holder == st.sess:
		return cfs.KindOK
	case asked.LastHolder != 0 && asked.LastHolder != service.Holder:
		return cfs.Conflict
	}
	// After a restore from a backup, the holder's ID may belong to an unrelated session.
	key := schema.SessionKey(service.Holder)
	if old, open := txn.Load(&st.View, key, schema.DecodeSession); open && old.Service == asked.Name {
		old.Retired, res.Session = true, service.Holder
		st.Put(key, schema.EncodeSession(old))
	}
	service.Holder, st.session.Service = st.sess, asked.Name
	st.Put(schema.ServiceKey(asked.Name), schema.EncodeService(service))
	st.Put(schema.SessionKey(st.sess), schema.EncodeSession(st.session))
	return cfs.KindOK
}

func (st serviceTable) setRecord(name string, service schema.Service, record string, present bool) cfs.Kind {
	key := schema.ServiceRecordKey(name, record)
	switch _, exists := st.Get(key); {
	case exists == present:
		return cfs.KindOK
	case exists:
		service.Records--
		st.Delete(key)
	case service.Records >= cfs.MaxServiceRecords:
		return cfs.NoSpace
	default:
		service.Records++
		st.Put(key, []byte{schema.RecordVersion})
	}
	st.Put(schema.ServiceKey(name), schema.EncodeService(service))
	return cfs.KindOK
}

// serviceRecords answers a cfs.QueryService.
func (qr *querier) serviceRecords(q *cfs.Query, a *cfs.Answer) cfs.Kind {
	if cfs.CheckServiceName(q.Name) != nil {
		return cfs.Invalid
	}
	prefix := schema.ServiceRecordKey(q.Name, "")
	from := prefix
	if len(q.Names) > 0 {
		from = append(schema.ServiceRecordKey(q.Name, q.Names[0]), 0)
	}
	keys, all := qr.FirstKeys(from, schema.After(prefix), listLimit(q.Limit))
	for _, k := range keys {
		a.Names = append(a.Names, string(k[len(prefix):]))
	}
	a.More = !all
	return cfs.KindOK
}
