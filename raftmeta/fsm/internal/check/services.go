package check

import (
	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/raftmeta/fsm/internal/schema"
)

// services checks the services, and the counts of their records.
func (c *checker) services() {
	c.each(schema.PrefixService, func(k, v []byte) {
		if !schema.Valid(k, v) || c.level < cfs.LevelContainment {
			c.fault("invalid service record %x", k)
			return
		}
		name, isRecord := schema.ServiceOfKey(k)
		if isRecord {
			if !c.has(schema.ServiceKey(name)) {
				c.fault("service %q has records, but does not exist", name)
			}
			return
		}
		service, _ := schema.DecodeService(v)
		records := schema.ServiceRecordKey(name, "")
		if n := c.state.Count(records, schema.After(records)); n != uint64(service.Records) {
			c.fault("service %q has %d records, but counts %d", name, n, service.Records)
		}
	})
}
