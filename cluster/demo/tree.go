package demo

import (
	"fmt"
	"os"
	"path/filepath"

	"github.com/claudefs/claudefs/cfs"
)

// A generated tree has about as many files as the parts of Go's source that it stands in for.
const (
	shortTreeFiles = 1500
	fullTreeFiles  = 8000
	filesPerDir    = 20
	// File sizes double from minTreeFileBytes in treeFileSizes steps, up to 64 KiB.
	minTreeFileBytes = 250
	treeFileSizes    = 9
)

// sourceTree returns the directory to copy, and the names in it unless all are copied. It is Go's
// source, or a generated tree on a machine without Go.
func (d *demo) sourceTree() (root string, only []string, err error) {
	files := fullTreeFiles
	if d.opt.Short || d.opt.Quick {
		files, only = shortTreeFiles, shortTree
	}
	if d.tools.goSource != "" {
		return d.tools.goSource, only, nil
	}
	root = filepath.Join(d.dir, localDirName, "tree")
	return root, nil, generateTree(root, files)
}

// generateTree creates files with distinct contents in two levels of directories.
func generateTree(root string, files int) error {
	content, buf := newPattern(3), make([]byte, minTreeFileBytes<<treeFileSizes)
	for i := range files {
		dir := filepath.Join(root, fmt.Sprint("a", i/filesPerDir/filesPerDir), fmt.Sprint("b", i/filesPerDir))
		data := buf[:minTreeFileBytes<<(i%treeFileSizes)]
		_, _ = content.Read(data) // It never fails.
		err := os.MkdirAll(dir, 0o755)
		if err == nil {
			err = os.WriteFile(filepath.Join(dir, fmt.Sprint("file", i)), data, 0o644)
		}
		if err != nil {
			return cfs.E("generate a tree in "+root, cfs.KindOf(err), err)
		}
	}
	return nil
}
