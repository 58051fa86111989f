package bpf

import (
	"bytes"
	"cmp"
	"debug/elf"
	"debug/gosym"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"

	"github.com/prometheus/procfs"

	"github.com/claudefs/claudefs/cfs"
)

// function is where a function's code lies.
type function struct {
	start, end uint64
	name       string
}

// functions are sorted by address.
type functions []function

// at is the name of the function that holds an address, "" for none.
func (f functions) at(address uint64) string {
	i, found := slices.BinarySearchFunc(f, address, func(fn function, a uint64) int { return cmp.Compare(fn.start, a) })
	if !found {
		i--
	}
	if i < 0 || address >= f[i].end {
		return ""
	}
	return f[i].name
}

// mapping is a part of a file whose code a process can run.
type mapping struct {
	start, end, offset uint64
	file               string // device and inode
	name               string // of the file, for people
}

// codeMappings returns the executable mappings that have a name: files, and areas such as [vdso].
func codeMappings(maps []*procfs.ProcMap) []mapping {
	var all []mapping
	for _, m := range maps {
		if m.Perms.Execute && m.Pathname != "" {
			all = append(all, mapping{
				start: uint64(m.StartAddr), end: uint64(m.EndAddr), offset: uint64(m.Offset),
				file: fmt.Sprint(m.Dev, m.Inode),
				name: filepath.Base(strings.TrimSuffix(m.Pathname, " (deleted)")),
			})
		}
	}
	return all
}

// executable is a program or library: its functions, and where its parts go in memory.
type executable struct {
	functions functions
	parts     []elf.ProgHeader
}

// readExecutable reads an ELF file. A program of Go's has a table of its functions even when it was
// stripped, others have the symbols that were left to them.
func readExecutable(r io.ReaderAt) (*executable, error) {
	f, err := elf.NewFile(r)
	if err != nil {
		return nil, err
	}
	b := &executable{}
	for _, p := range f.Progs {
		if p.Type == elf.PT_LOAD {
			b.parts = append(b.parts, p.ProgHeader)
		}
	}
	text, lines := f.Section(".text"), f.Section(".gopclntab")
	if text != nil && lines != nil {
		data, err := lines.Data()
		if err != nil {
			return nil, err
		}
		table, err := gosym.NewTable(nil, gosym.NewLineTable(data, goText(f, text)))
		if err != nil {
			return nil, err
		}
		for i := range table.Funcs {
			fn := &table.Funcs[i]
			b.functions = append(b.functions, function{fn.Entry, fn.End, fn.Name})
		}
	} else {
		// One that has no symbols says so by an error.
		static, _ := f.Symbols()
		dynamic, _ := f.DynamicSymbols()
		for _, s := range slices.Concat(static, dynamic) {
			if elf.ST_TYPE(s.Info) == elf.STT_FUNC && s.Size > 0 {
				b.functions = append(b.functions, function{s.Value, s.Value + s.Size, s.Name})
			}
		}
	}
	slices.SortStableFunc(b.functions, func(x, y function) int { return cmp.Compare(x.start, y.start) })
	return b, nil
}

// goText is where the code of Go begins, to which its table is relative. It is not the beginning of the
// section where C's linker has put code of its own before it: the runtime's moduledata, which has a
// section of its own since Go 1.26, knows.
func goText(f *elf.File, text *elf.Section) uint64 {
	const at = 22 * 8 // moduledata.text, behind a pointer, six slices, a pointer and two addresses
	if module := f.Section(".go.module"); module != nil {
		var word [8]byte
		if _, err := module.ReadAt(word[:], at); err == nil {
			if start := f.ByteOrder.Uint64(word[:]); start >= text.Addr && start-text.Addr < text.Size {
				return start
			}
		}
	}
	return text.Addr
}

// at is the name of the function at an offset in the file, "" for none.
func (b *executable) at(offset uint64) string {
	for _, p := range b.parts {
		if offset >= p.Off && offset-p.Off < p.Filesz {
			return b.functions.at(offset - p.Off + p.Vaddr)
		}
	}
	return ""
}

// parseKernelSymbols reads /proc/kallsyms. A function ends where the next begins.
func parseKernelSymbols(text []byte) functions {
	var all functions
	for line := range bytes.Lines(text) {
		f := bytes.Fields(line) // address, type, name, and a module's name in brackets
		if len(f) < 3 || !bytes.ContainsAny(f[1], "tTwW") {
			continue
		}
		if start, err := strconv.ParseUint(string(f[0]), 16, 64); err == nil && start > 0 {
			all = append(all, function{start: start, name: string(f[2])})
		}
	}
	slices.SortStableFunc(all, func(x, y function) int { return cmp.Compare(x.start, y.start) })
	all = slices.CompactFunc(all, func(x, y function) bool { return x.start == y.start })
	for i := range all {
		all[i].end = ^uint64(0)
		if i > 0 {
			all[i-1].end = all[i].start
		}
	}
	return all
}

// symbols are the names of functions of processes and of the kernel. Only know may be called by several
// goroutines at a time.
type symbols struct {
	mu        sync.Mutex     // of what is known of processes
	commands  map[int][]byte // command lines
	processes map[int][]mapping
	files     map[string]*executable // by device and inode; nil for what is none
	kernel    functions              // read when it is needed
}

func newSymbols() *symbols {
	return &symbols{commands: map[int][]byte{}, processes: map[int][]mapping{}, files: map[string]*executable{}}
}

// know reads what is needed of processes that it does not know: later they may be gone.
func (s *symbols) know(pids []int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, pid := range pids {
		if s.processes[pid] != nil {
			continue
		}
		proc, err := procfs.NewProc(pid)
		if err != nil {
			continue // the process has exited
		}
		command, err1 := os.ReadFile(fmt.Sprintf("/proc/%d/cmdline", pid))
		maps, err2 := proc.ProcMaps()
		if errors.Join(err1, err2) != nil {
			continue
		}
		s.commands[pid], s.processes[pid] = command, codeMappings(maps)
		for _, m := range s.processes[pid] {
			if _, known := s.files[m.file]; !known {
				s.files[m.file] = openExecutable(pid, m)
			}
		}
	}
}

// openExecutable reads the file behind a mapping, wherever it is now; nil for what cannot be read so.
func openExecutable(pid int, m mapping) *executable {
	f, err := os.Open(fmt.Sprintf("/proc/%d/map_files/%x-%x", pid, m.start, m.end))
	if err != nil {
		return nil
	}
	defer f.Close()
	b, err := readExecutable(f)
	if err != nil {
		return nil
	}
	return b
}

// frames are the functions of a stack, the outermost first; the addresses have the innermost first.
func (s *symbols) frames(pid int, kernel, user []uint64) ([]Frame, error) {
	if s.kernel == nil && len(kernel) > 0 {
		text, err := os.ReadFile("/proc/kallsyms")
		if err != nil {
			return nil, cfs.E("read kernel symbols", cfs.KindOf(err), err)
		}
		s.kernel = parseKernelSymbols(text)
	}
	var frames []Frame
	for i, address := range kernel {
		name := cmp.Or(s.kernel.at(called(address, i)), "[kernel]")
		if len(frames) == 0 && strings.HasPrefix(name, "bpf_") {
			continue // that is this profiler
		}
		frames = append(frames, Frame{Name: name, Kernel: true})
	}
	for i, address := range user {
		frames = append(frames, Frame{Name: s.user(pid, called(address, i))})
	}
	slices.Reverse(frames)
	return frames, nil
}

// called is an address within the call that frame i is in. All but the innermost are those
// to which a call returns: that may be the next function's first.
func called(address uint64, i int) uint64 {
	if i == 0 || address == 0 {
		return address
	}
	return address - 1
}

// user is the name of a process's function, or of the file that it is in.
func (s *symbols) user(pid int, address uint64) string {
	for _, m := range s.processes[pid] {
		if address < m.start || address >= m.end {
			continue
		}
		if b := s.files[m.file]; b != nil {
			if name := b.at(address - m.start + m.offset); name != "" {
				return name
			}
		}
		return "[" + strings.Trim(m.name, "[]") + "]"
	}
	return "[unknown]"
}
