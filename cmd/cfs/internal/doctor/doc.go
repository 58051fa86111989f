// Package doctor finds out which fast paths a host offers and a mount uses. A fast path is an
// optional feature of the kernel or the CPU, without which ClaudeFS is slower but still correct.
//
//	report, err := doctor.Examine(ctx, "/mnt/cfs")
//
// It needs no privileges and changes no setting. Probes gather facts, and pure functions turn the
// facts into checks.
package doctor
