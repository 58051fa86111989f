package restic

import "strings"

// PatternFile is the content of a file of patterns, for restic's --exclude-file and --include-file.
// Unlike arguments, such a file has no size limit and is hidden from other users.
type PatternFile []byte

// Quote returns a pattern that matches only the given path.
func Quote(path string) string {
	var b strings.Builder
	for i := range len(path) {
		switch c := path[i]; c {
		case '\\', '[', ']', '*', '?':
			b.Write([]byte{'\\', c})
		case '\n': // A line cannot hold it, so the class rules out all other characters.
			b.WriteString("[^\x01-\t\v-\U0010FFFF]")
		default:
			b.WriteByte(c)
		}
	}
	return b.String()
}

// Add appends a pattern that starts with a slash and has no newline.
func (f *PatternFile) Add(pattern string) {
	// restic expands variables and trims spaces. The final slash protects those, and is ignored.
	*f = append(append(*f, strings.ReplaceAll(pattern, "$", "$$")...), "/\n"...)
}

// AddPath appends a pattern for an absolute path, which may contain any bytes.
func (f *PatternFile) AddPath(path string) { f.Add(Quote(path)) }
