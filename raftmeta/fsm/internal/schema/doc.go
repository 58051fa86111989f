// Package schema defines how the metadata is stored: its tables, keys and records. It has no state
// and does no I/O.
//
//	val := schema.EncodeInode(n)
//	err := kv.Set(schema.InodeKey(n.Ino), val)
//
// A key is a table's prefix byte followed by big-endian fields, so keys sort as their numbers do.
// A value is [RecordVersion] followed by little-endian fields; only counters are bare numbers.
// tables.go lists every table with its key fields, feature level and decoder.
//
// Each record has exactly one encoding, so that replicas can compare hashes. A decoder reports
// false for any other input. A later feature level may append fields, and omits them if they are
// zero. The methods of [Encoder] reuse its memory; the Encode functions allocate.
package schema
