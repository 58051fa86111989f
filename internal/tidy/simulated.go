package tidy

import (
	"go/ast"
	"go/token"
	"slices"
)

// simulatedDirs are the packages, with all below them, that run on simulated machines.
var simulatedDirs = []string{"node", "raftmeta", "store", "client", "replication", "pki", "internal/backup", "internal/durable"}

// realFiles may use the operating system directly. A simulated server has no device file.
var realFiles = []string{"node/devicefile.go"}

// hostCalls are the names that would bypass a simulated machine, by import path.
var hostCalls = map[string][]string{
	"os": {
		"Create", "CreateTemp", "Link", "Lstat", "Mkdir", "MkdirAll", "MkdirTemp", "Open", "OpenFile", "ReadDir", "ReadFile",
		"Remove", "RemoveAll", "Rename", "Stat", "Truncate", "WriteFile",
	},
	"net":            {"Dial", "Dialer", "DialTCP", "DialTimeout", "DialUDP", "DialUnix", "Listen", "ListenConfig", "ListenPacket", "ListenTCP", "ListenUDP", "ListenUnix"},
	"crypto/tls":     {"Dial", "Dialer", "DialWithDialer", "Listen"},
	Module + "/wire": {"Listen"},
}

// hostCallsIndirect checks that simulatedDirs reach files and sockets through hostfs and a Network.
func hostCallsIndirect(p *Package) (found []Violation) {
	if !withinAny(p.Dir, simulatedDirs) {
		return nil
	}
	for _, f := range p.code() {
		p.eachForeign(f, func(pos token.Pos, path, name string) {
			if name == "Dialer" && checksNetwork(f.AST, pos) {
				return
			}
			if slices.Contains(hostCalls[path], name) && !slices.Contains(realFiles, f.Path) {
				found = append(found, p.at(pos, "simulated", "%s.%s bypasses the simulator: use internal/hostfs or the configured Network", defaultName(path), name))
			}
		})
	}
	return found
}

// checksNetwork reports whether the declaration around pos compares a field named Network. A dialer
// in such a function is the fallback for a nil Network.
func checksNetwork(f *ast.File, pos token.Pos) bool {
	i := slices.IndexFunc(f.Decls, func(d ast.Decl) bool { return pos < d.End() })
	for n := range ast.Preorder(f.Decls[i]) {
		if comparison, ok := n.(*ast.BinaryExpr); ok {
			if field, ok := comparison.X.(*ast.SelectorExpr); ok && field.Sel.Name == "Network" {
				return true
			}
		}
	}
	return false
}
