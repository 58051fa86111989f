package bpf

import (
	"encoding/binary"
	"fmt"
	"os"
	"time"

	"github.com/cilium/ebpf"
	"github.com/cilium/ebpf/btf"
	"github.com/cilium/ebpf/link"
	"golang.org/x/sys/unix"

	"github.com/claudefs/claudefs/cfs"
)

// Requests knows when the kernel made each request of a FUSE connection, for the process that answers them: what has passed
// since then was spent in the kernel's queue. It may be used by any number of goroutines, until it is closed.
type Requests struct {
	table *ebpf.Memory
	slots uint64
	boot  time.Time // when the kernel's clock was 0
	hook  link.Link
}

// slotBytes is sizeof(struct made): the request's number and its time, 8 bytes each.
const slotBytes = 16

// OpenRequests looks at the connection of the mount with a device number, from now on. That takes root, and Linux 6.18.
func OpenRequests(major, minor uint32) (*Requests, error) {
	const op = "trace FUSE request creation"
	spec, err := loadRequests()
	if err != nil {
		return nil, cfs.E(op, cfs.Corrupt, err)
	}
	// Inside the kernel a device's number has 20 bits for the minor one (include/linux/kdev_t.h).
	if err := spec.Variables[requestsVarConnection].Set(major<<20 | minor); err != nil {
		return nil, cfs.E(op, cfs.Corrupt, err)
	}
	kernel, types, err := kernelTypes()
	if err != nil {
		return nil, err
	}
	if !numbersFirst(kernel, types) {
		return nil, cfs.Errorf(op, cfs.Unsupported, "requires Linux 6.18 or later, which assigns request IDs at creation")
	}
	loaded, err := ebpf.NewCollectionWithOptions(spec, ebpf.CollectionOptions{Cache: types})
	if err != nil {
		return nil, refused(op, err)
	}
	defer loaded.Close() // what is attached stays, and what is in memory
	table := loaded.Maps[requestsMapRequests]
	r := &Requests{slots: uint64(table.MaxEntries())}
	if r.table, err = table.Memory(); err != nil {
		return nil, refused(op, err)
	}
	if err := sameClock(); err != nil {
		return nil, cfs.E(op, cfs.Unsupported, err)
	}
	var now unix.Timespec
	if err := unix.ClockGettime(unix.CLOCK_MONOTONIC, &now); err != nil {
		return nil, cfs.E(op, cfs.KindOf(err), err)
	}
	r.boot = time.Now().Add(-time.Duration(now.Nano()))
	if r.hook, err = link.AttachTracing(link.TracingOptions{Program: loaded.Programs[requestsProgRequestMade]}); err != nil {
		return nil, refused(op, err)
	}
	return r, nil
}

// sameClock refuses a time namespace (time_namespaces(7)) whose clock is not the kernel's.
func sameClock() error {
	var offset int64
	text, err := os.ReadFile("/proc/self/timens_offsets")
	if err != nil { // a kernel without them
		return nil
	}
	if _, err := fmt.Sscanf(string(text), "monotonic %d", &offset); err != nil {
		return fmt.Errorf("read /proc/self/timens_offsets: %w", err)
	}
	if offset != 0 {
		return fmt.Errorf("the monotonic clock of this time namespace is offset by %d s", offset)
	}
	return nil
}

// numbersFirst reports that the program sees a request's number: earlier kernels give it after that. They lack this function.
func numbersFirst(kernel *btf.Spec, types *btf.Cache) bool {
	var numbers *btf.Func
	if kernel.TypeByName("fuse_request_assign_unique", &numbers) == nil {
		return true
	}
	module, err := types.Module("fuse")
	return err == nil && module.TypeByName("fuse_request_assign_unique", &numbers) == nil
}

// MadeAt is when the request was made that the connection calls unique, if that is still known: of the newest 4,096 it is.
// A nil Requests knows none.
func (r *Requests) MadeAt(unique uint64) (time.Time, bool) {
	if r == nil {
		return time.Time{}, false
	}
	var slot [slotBytes]byte
	if _, err := r.table.ReadAt(slot[:], int64(unique/2%r.slots*slotBytes)); err != nil || binary.NativeEndian.Uint64(slot[:]) != unique {
		return time.Time{}, false
	}
	return r.boot.Add(time.Duration(binary.NativeEndian.Uint64(slot[8:]))), true
}

// Close looks no longer.
func (r *Requests) Close() error {
	if err := r.hook.Close(); err != nil {
		return cfs.E("stop tracing FUSE request creation", cfs.KindOf(err), err)
	}
	return nil
}
