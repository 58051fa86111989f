// Package ops holds the rules and the encodings of metadata operations.
//
//	if site.ReadOnly && ops.OnReadOnlySite(op) == ops.Refuse {
//		return cfs.ReadOnly
//	}
//
//	op := ops.SetSchedule{Dir: dir, Name: "hourly", Every: time.Hour, Keep: 24}.Op()
//	every := ops.AsSetSchedule(&op).Every
//
// # Rules
//
// table.go has one row for each cfs.OpKind. A row says who may propose the operation, its feature
// level, the leases that it recalls, and what happens to it on a read-only site, under a read-only
// grant, on a full metadata disk and for a fenced user. No column has a valid zero value, so a kind
// without a full row fails a test.
//
// A cell may depend on a variant: a named use of a kind, such as the setattr that only records a
// read. variants.go defines them, and levels.go lists the fields that need a feature level whatever
// the kind is.
//
// testdata/rules.txt and testdata/levels.txt show every answer. After a change of a row, run
//
//	go test ./internal/ops -update
//
// and review their differences. That also regenerates the columns that cfs.OpKind's methods return.
// The state machine's answers are replicated behaviour: OnReadOnlySite and LeasedInode may change
// only with a feature level.
//
// # Encodings
//
// cfs.Op is flat, and older operations borrow fields whose names mean something else. fields.go
// gives each such operation a struct with true names, and is the only file that knows the encoding.
// A new operation borrows no field: it gets its own in cfs.Op.
//
// The package is pure, and its lookups do not allocate.
package ops
