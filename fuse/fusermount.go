package fuse

import (
	"fmt"
	"strings"
)

// fusermountOptions returns the options of a mount by a user other than root.
func fusermountOptions(cfg Config) string {
	opts := fmt.Sprintf("fsname=%s,subtype=%s,max_read=%d,default_permissions", escapeOption(cfg.Source), fsName, maxReadBytes)
	return strings.Join(append([]string{opts}, cfg.names()...), ",")
}

// escapeOption quotes what separates mount options.
func escapeOption(s string) string {
	return strings.NewReplacer(`\`, `\\`, ",", `\,`).Replace(s)
}
