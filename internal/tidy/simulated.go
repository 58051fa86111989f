package tidy

import (
	"go/token"
	"slices"
)

// simulatedDirs are the packages, with all below them, that run on simulated machines.
var simulatedDirs = []string{"node", "raftmeta", "store", "client", "replication", "pki", "internal/backup", "internal/durable"}

// realFiles may use the operating system directly. A simulated server has no device file.
var realFiles = []string{"node/devicefile.go"}

// hostCalls are the functions that would bypass a simulated machine, by import path.
var hostCalls = map[string][]string{
	"os": {
		"Create", "CreateTemp", "Link", "Lstat", "Mkdir", "MkdirAll", "MkdirTemp", "Open", "OpenFile", "ReadDir", "ReadFile",
		"Remove", "RemoveAll", "Rename", "Stat", "Truncate", "WriteFile",
	},
	"net":            {"Dial", "DialTimeout", "Listen"},
	Module + "/wire": {"Listen"},
}

// hostCallsIndirect checks that simulatedDirs reach files and sockets through hostfs and a Network.
func hostCallsIndirect(p *Package) (found []Violation) {
	if !slices.ContainsFunc(simulatedDirs, func(dir string) bool { return within(p.Dir, dir) }) {
		return nil
	}
	for _, f := range p.code() {
		p.eachForeign(f, func(pos token.Pos, path, name string) {
			if slices.Contains(hostCalls[path], name) && !slices.Contains(realFiles, f.Path) {
				found = append(found, p.at(pos, "simulated", "%s.%s bypasses the simulator: use internal/hostfs or the configured Network", defaultName(path), name))
			}
		})
	}
	return found
}
