package dirty

// Span is the range [Off, End) of a file.
type Span struct{ Off, End uint64 }

// Read copies the dirty bytes at off to p, which must end within the file's Size. It returns the
// ranges that the caller must fill with committed data.
func (f *File) Read(p []byte, off uint64) (gaps []Span) {
	end := off + uint64(len(p))
	gaps = []Span{{off, end}}
	// Oldest first, because a later chunk covers an earlier one.
	x, chunks := f.indexed()
	if x != nil && off < end {
		chunks = append(x.overlapping(off, end), chunks...)
	}
	for _, k := range chunks {
		if !k.overlaps(off, end) || !k.key.Mode.visible() {
			continue
		}
		from, to := max(off, k.off), min(end, k.end())
		copy(p[from-off:to-off], k.data[from-k.off:])
		gaps = cut(gaps, from, to)
	}
	if !f.attrs.emptied {
		return gaps
	}
	// A deferred truncation has voided the committed data.
	for _, g := range gaps {
		clear(p[g.Off-off : g.End-off])
	}
	return nil
}

// cut takes [off, end) out of the spans.
func cut(spans []Span, off, end uint64) []Span {
	var out []Span
	for _, s := range spans {
		if s.End <= off || end <= s.Off {
			out = append(out, s)
			continue
		}
		if s.Off < off {
			out = append(out, Span{s.Off, off})
		}
		if end < s.End {
			out = append(out, Span{end, s.End})
		}
	}
	return out
}
