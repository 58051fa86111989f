package compat

import (
	"fmt"
	"go/types"
	"strings"
	"testing"

	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/claudefs/claudefs/wire/wirepb"
)

// enums names the types whose constants are sent or stored, by package.
var enums = map[string][]string{
	"cfs": {"OpKind", "QueryKind", "Kind", "State", "JobKind", "JobState", "Role", "LockKind",
		"LockType", "ExtentKind", "Fate", "SetMask", "BackupState", "GrantMode", "Level", "OwnerKind",
		"Redundancy", "VolumeState"},
	"wire": {"Op", "Verb", "RecallKind", "AckKind"},
}

// bitPrefixes selects the constants that are sent or stored but have no type of their own.
var bitPrefixes = []string{"cfs.Rename", "cfs.WriteRanged", "cfs.Xattr", "wire.Feature"}

func TestGoldenNumbers(t *testing.T) {
	items := messageFields(wirepb.File_wire_wirepb_wire_proto.Messages())
	items = append(items, messageFields(wirepb.File_wire_wirepb_replication_proto.Messages())...)
	items = append(items, messageFields(wirepb.File_wire_wirepb_monitor_proto.Messages())...)
	items = append(items, messageFields(wirepb.File_wire_wirepb_use_proto.Messages())...)
	for _, pkg := range publicPackages(t, "./cfs", "./wire") {
		for _, name := range pkg.Scope().Names() {
			c, ok := pkg.Scope().Lookup(name).(*types.Const)
			if ok && c.Exported() && isStable(c) {
				items = append(items, fmt.Sprintf("%s: %s", objectName(c), c.Val().ExactString()))
			}
		}
	}
	CheckList(t, "testdata/numbers.txt", items, *update)
}

// isStable reports whether the value of c must never change.
func isStable(c *types.Const) bool {
	if name := objectName(c); name == "cfs.SetAll" || name == "cfs.MaxLevel" { // These grow.
		return false
	}
	for _, enum := range enums[packageName(c.Pkg())] {
		if typ := c.Pkg().Scope().Lookup(enum); typ != nil && types.Identical(c.Type(), typ.Type()) {
			return true
		}
	}
	for _, prefix := range bitPrefixes {
		if strings.HasPrefix(objectName(c), prefix) {
			return true
		}
	}
	return false
}

// messageFields lists the number and type of every protobuf field, and the values of the enums.
func messageFields(messages protoreflect.MessageDescriptors) []string {
	var items []string
	for i := range messages.Len() {
		m := messages.Get(i)
		for j := range m.Fields().Len() {
			f := m.Fields().Get(j)
			typ := f.Kind().String()
			if f.Message() != nil {
				typ = string(f.Message().Name())
			}
			if f.Cardinality() == protoreflect.Repeated {
				typ = "repeated " + typ
			}
			items = append(items, fmt.Sprintf("proto %s: %d %s", f.FullName(), f.Number(), typ))
		}
		for j := range m.Enums().Len() {
			values := m.Enums().Get(j).Values()
			for k := range values.Len() {
				items = append(items, fmt.Sprintf("proto %s: %d", values.Get(k).FullName(), values.Get(k).Number()))
			}
		}
		items = append(items, messageFields(m.Messages())...)
	}
	return items
}
