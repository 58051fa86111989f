package bpf

import (
	"bytes"
	"debug/elf"
	"encoding/binary"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/prometheus/procfs"
)

func TestCodeMappings(t *testing.T) {
	code, data := &procfs.ProcMapPermissions{Execute: true}, &procfs.ProcMapPermissions{}
	got := codeMappings([]*procfs.ProcMap{
		{StartAddr: 10, EndAddr: 20, Offset: 5, Dev: 3, Inode: 4, Perms: code, Pathname: "/bin/a program (deleted)"},
		{StartAddr: 20, EndAddr: 30, Dev: 3, Inode: 4, Perms: data, Pathname: "/bin/a program (deleted)"},
		{StartAddr: 30, EndAddr: 40, Perms: code, Pathname: "[vdso]"},
		{StartAddr: 40, EndAddr: 50, Perms: code},
	})
	if want := []mapping{{10, 20, 5, "3 4", "a program"}, {30, 40, 0, "0 0", "[vdso]"}}; !slices.Equal(got, want) {
		t.Errorf("got  %v\nwant %v", got, want)
	}
}

func TestKernelSymbols(t *testing.T) {
	f := parseKernelSymbols([]byte("ffff0200 T second\nffff0100 t first\nffff0180 d data\nffff0200 T again\nffff0300 t third\t[fuse]\n0 T hidden\nbroken\n"))
	for address, want := range map[uint64]string{
		0xffff00ff: "", 0xffff0100: "first", 0xffff01ff: "first", 0xffff0200: "second", 0xffff0300: "third", 1 << 63: "third",
	} {
		if got := f.at(address); got != want {
			t.Errorf("%x is in %q, want %q", address, got, want)
		}
	}
	if got := parseKernelSymbols(nil).at(5); got != "" {
		t.Errorf("without symbols there is %q", got)
	}
}

// codeAt is where the code of goProgram is in the file.
const codeAt = 64 + 56 // behind the headers of the file and of its one part

// goProgram is what a stripped program of Go's has that is read here, with one function: main.main.
func goProgram() []byte {
	const (
		code, address = "code", 0x401000
		names         = "main.main\x00"
		sections      = "\x00.text\x00.gopclntab\x00"
		namesAt       = 8 + 8*8 // in the table, behind its header
		functionsAt   = namesAt + len(names)
	)
	bytesOf := func(values ...any) (b []byte) {
		for _, v := range values {
			b, _ = binary.Append(b, binary.LittleEndian, v) // all have a fixed size
		}
		return b
	}
	table := bytesOf(
		uint32(0xfffffff1), [4]uint8{2: 1, 3: 8}, // since Go 1.20; instructions of any length, pointers of 8 bytes
		[8]uint64{1, 0, address, namesAt, namesAt, namesAt, namesAt, uint64(functionsAt)}, []byte(names),
		[3]uint32{0, 12, uint32(len(code))}, // from where to where, and between them where there is more on it
		[11]uint32{},                        // its name is the first
	)
	tableAt := uint64(codeAt + len(code))
	sectionsAt := tableAt + uint64(len(table))
	return bytesOf(
		elf.Header64{
			Ident: [16]byte{0x7f, 'E', 'L', 'F', byte(elf.ELFCLASS64), byte(elf.ELFDATA2LSB), byte(elf.EV_CURRENT)},
			Type:  uint16(elf.ET_EXEC), Machine: uint16(elf.EM_X86_64), Version: uint32(elf.EV_CURRENT),
			Ehsize: 64, Phoff: 64, Phentsize: 56, Phnum: 1,
			Shoff: sectionsAt + uint64(len(sections)), Shentsize: 64, Shnum: 4, Shstrndx: 3,
		},
		elf.Prog64{Type: uint32(elf.PT_LOAD), Off: codeAt, Vaddr: address, Filesz: uint64(len(code)), Memsz: uint64(len(code))},
		[]byte(code), table, []byte(sections),
		elf.Section64{},
		elf.Section64{Name: 1, Type: uint32(elf.SHT_PROGBITS), Addr: address, Off: codeAt, Size: uint64(len(code))},
		elf.Section64{Name: 7, Type: uint32(elf.SHT_PROGBITS), Off: tableAt, Size: uint64(len(table))},
		elf.Section64{Type: uint32(elf.SHT_STRTAB), Off: sectionsAt, Size: uint64(len(sections))},
	)
}

func TestReadGoProgram(t *testing.T) {
	e, err := readExecutable(bytes.NewReader(goProgram()))
	if err != nil {
		t.Fatal(err)
	}
	for offset, want := range map[uint64]string{codeAt - 1: "", codeAt: "main.main", codeAt + 3: "main.main", codeAt + 4: ""} {
		if got := e.at(offset); got != want {
			t.Errorf("at %d is %q, want %q", offset, got, want)
		}
	}
}

// FuzzReadExecutable holds that a file which is no program, or a broken one, is an error or has no names.
func FuzzReadExecutable(f *testing.F) {
	object, err := os.ReadFile("stacks_bpfel.o")
	if err != nil {
		f.Fatal(err)
	}
	f.Add(object, uint64(64))
	f.Add(goProgram(), uint64(codeAt))
	f.Add([]byte("#!/bin/sh\n"), uint64(0))
	f.Fuzz(func(t *testing.T, data []byte, offset uint64) {
		e, err := readExecutable(bytes.NewReader(data))
		if err != nil {
			return
		}
		if name := e.at(offset); name != "" && !strings.Contains(string(data), name) {
			t.Errorf("%q is not in the file", name)
		}
	})
}
