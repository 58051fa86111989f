package schema

import (
	"bytes"

	"github.com/claudefs/claudefs/cfs"
)

// The rows of PrefixService, by their second byte.
const (
	serviceByName = 'n' // name
	serviceRecord = 'r' // name, 0, record
)

// Service is the row of a service.
type Service struct {
	Holder  cfs.SessionID // the session that took it last, which may have ended
	Records uint32
}

// ServiceKey returns the key of a service.
func ServiceKey(name string) []byte { return append([]byte{PrefixService, serviceByName}, name...) }

// ServiceRecordKey returns the key of one of a service's records.
func ServiceRecordKey(service, record string) []byte {
	return append([]byte{PrefixService, serviceRecord}, service+"\x00"+record...)
}

// ServiceOfKey returns the service that a row belongs to, and whether the row is one of its
// records.
func ServiceOfKey(key []byte) (name string, isRecord bool) {
	before, _, _ := bytes.Cut(key[2:], []byte{0})
	return string(before), key[1] == serviceRecord
}

// EncodeService encodes a service.
func EncodeService(s Service) []byte {
	e := newEncoder(12)
	e.u64(uint64(s.Holder))
	e.u32(s.Records)
	return e.b
}

// DecodeService decodes a service.
func DecodeService(b []byte) (Service, bool) {
	d := newDecoder(b)
	s := Service{Holder: cfs.SessionID(d.u64()), Records: d.u32()}
	return s, d.ok() && s.Holder != 0 && s.Records <= cfs.MaxServiceRecords
}

func validService(k, v []byte) bool {
	name, isRecord := ServiceOfKey(k)
	switch {
	case cfs.CheckServiceName(name) != nil:
		return false
	case isRecord:
		return len(k) > len(ServiceRecordKey(name, "")) && empty(k, v)
	}
	return bytes.Equal(k, ServiceKey(name)) && succeeded(DecodeService(v))
}

// optionalService encodes the name of a service as the last field of a record, unless it is empty.
func (e *Encoder) optionalService(name string) {
	if name != "" {
		e.bytes([]byte(name))
	}
}

func (d *decoder) optionalService() (name string) {
	if len(d.b) > 0 {
		name = string(d.bytes())
		d.bad = d.bad || cfs.CheckServiceName(name) != nil
	}
	return name
}
