// Package txn makes a command atomic. It buffers the command's writes in an overlay, and writes
// them to the store only if the command succeeds.
//
//	w.Begin(&v, kv, index)
//	if _, ok := txn.Load(&v, key, schema.DecodeNode); !ok {
//		w.Put(key, schema.EncodeNode(node))
//	}
//	err := w.Commit(kv)
//
// A [View] reads and a [Writer] writes, so code that has only a View cannot change the state. Both
// belong to one goroutine.
//
// Errors are sticky. After the store fails or a record does not decode, every read finds nothing
// and Commit returns the error, so callers check only once, at the end.
package txn
