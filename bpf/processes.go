package bpf

import (
	"errors"
	"fmt"
	"os"
	"slices"

	"github.com/cilium/ebpf"
	"github.com/cilium/ebpf/btf"
	"github.com/prometheus/procfs"
	"golang.org/x/sys/unix"

	"github.com/claudefs/claudefs/cfs"
)

// Processes returns the IDs of the running processes with one of the given names, in ascending
// order. A name is the content of /proc/PID/comm.
func Processes(programs ...string) ([]int, error) {
	procs, err := procfs.AllProcs()
	if err != nil {
		return nil, cfs.E("list processes", cfs.KindOf(err), err)
	}
	var pids []int
	for _, p := range procs {
		// An error or an empty command line means that the process has exited.
		if comm, err := p.Comm(); err != nil || !slices.Contains(programs, comm) {
			continue
		}
		if args, err := p.CmdLine(); err == nil && len(args) > 0 {
			pids = append(pids, p.PID)
		}
	}
	slices.Sort(pids)
	return pids, nil
}

// CheckPIDNamespace returns an error unless the process IDs in /proc are those that eBPF programs
// see.
func CheckPIDNamespace() error {
	const initialNamespace = "pid:[4026531836]" // PROC_PID_INIT_INO of linux/proc_ns.h
	if own, err := os.Readlink("/proc/self/ns/pid"); err == nil && own != initialNamespace {
		return cfs.Errorf("", cfs.Unsupported,
			"eBPF knows no process IDs of this PID namespace: run this on the host, or in a container that shares the host's PIDs")
	}
	return nil
}

// watch tells the programs in the kernel which processes are looked at. It comes when they
// run: what starts before is found here, what starts later they see. It returns those that it found.
func watch(cfg Config, processes, programs *ebpf.Map) ([]int, error) {
	yes := uint8(1)
	for _, name := range cfg.Programs {
		var comm [16]byte
		if copy(comm[:len(comm)-1], name) < len(name) || name == "" {
			return nil, cfs.Errorf("trace processes", cfs.Invalid, "invalid process name %q: want 1 to %d bytes", name, len(comm)-1)
		}
		if err := programs.Put(comm, yes); err != nil {
			return nil, refused("trace processes named "+name, err)
		}
	}
	running, err := Processes(cfg.Programs...)
	if err != nil {
		return nil, err
	}
	for _, pid := range cfg.PIDs {
		if _, err := os.Stat(fmt.Sprintf("/proc/%d", pid)); err != nil {
			return nil, cfs.E(fmt.Sprintf("trace process %d", pid), cfs.KindOf(unix.ESRCH), unix.ESRCH)
		}
	}
	pids := slices.Concat(cfg.PIDs, running)
	for _, pid := range pids {
		if err := processes.Put(uint32(pid), yes); err != nil {
			return nil, refused(fmt.Sprintf("trace process %d", pid), err)
		}
	}
	return pids, nil
}

// kernelTypes are the types of the kernel that runs, without which no program can be fitted to it.
// Reading them takes most of what loading a program does: all that are loaded share them.
func kernelTypes() (*btf.Spec, *btf.Cache, error) {
	const op = "load eBPF programs"
	cache := btf.NewCache()
	kernel, err := cache.Kernel()
	if err != nil {
		return nil, nil, cfs.Errorf(op, cfs.Unsupported, "the kernel has no BTF type information: %w", err)
	}
	return kernel, cache, nil
}

// refused is why the kernel did not take something, as people can use it.
func refused(op string, err error) error {
	var verifier *ebpf.VerifierError
	switch {
	case errors.As(err, &verifier) && len(verifier.Log) > 0: // its errno speaks of permission, too
		return cfs.Errorf(op, cfs.Unsupported, "rejected by the kernel's verifier: %w", err)
	case errors.Is(err, os.ErrPermission) && os.Geteuid() != 0:
		return cfs.Errorf(op, cfs.Permission, "requires root")
	case errors.Is(err, ebpf.ErrNotSupported), errors.Is(err, btf.ErrNotFound):
		return cfs.Errorf(op, cfs.Unsupported, "not supported by this kernel: %w", err)
	}
	return cfs.E(op, cfs.KindOf(err), err)
}
