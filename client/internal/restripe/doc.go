// Package restripe moves file data into better stripes in the background, without changing any
// byte or time stamp of a file.
//
//	restripe.NewWorker(mover, cfg).Run(ctx)
//
// The leader decides what is worth moving. A window is a range of one file, at most one stripe
// long. The worker reads its data packed, that is without the holes, writes new stripes, and swaps
// the extents on the condition that they have not changed. It therefore needs no lease, and a
// concurrent write always wins.
//
// Small files that are left in a sparse shared stripe are packed together again.
//
// A stripe that snapshots or clones share is relocated instead: it is copied once, and every
// reference is pointed at the copy. If a snapshot or a backup keeps a sparse stripe, it is
// compacted: its rows are relocated one by one into new packs.
package restripe
