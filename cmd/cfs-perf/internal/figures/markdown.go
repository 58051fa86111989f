package figures

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
)

const (
	beginPrefix = "<!-- figures: "
	beginSuffix = " -->"
	endMarker   = "<!-- end of figures -->"
)

// Update returns the page with the record's regions generated from it. The page must have at least
// one such region, and none twice.
func (r *Record) Update(page string) (string, error) {
	regions, err := r.regions()
	if err != nil {
		return "", err
	}
	prefix := beginPrefix
	if r.Label != "" {
		prefix = "<!-- figures of " + r.Label + ": "
	}
	names := strings.Join(slices.Sorted(maps.Keys(regions)), ", ")
	parts := strings.Split(page, prefix)
	if len(parts) == 1 {
		return "", errors.New("found no marker " + prefix + "NAME" + beginSuffix)
	}
	for i, part := range parts[1:] {
		name, rest, _ := strings.Cut(part, beginSuffix)
		text, ok := regions[name]
		if !ok {
			return "", fmt.Errorf("unknown or repeated region %.40q: want one of %s", name, names)
		}
		delete(regions, name)
		_, after, ok := strings.Cut(rest, endMarker)
		if !ok {
			return "", fmt.Errorf("region %s lacks %s", name, endMarker)
		}
		// Text from the record must not become a marker or HTML.
		text = strings.ReplaceAll(text, "<", "&lt;")
		parts[i+1] = name + beginSuffix + "\n\n" + text + "\n" + endMarker + after
	}
	return strings.Join(parts, prefix), nil
}

// markdownTable formats rows, of which the first is the header.
func markdownTable(rows [][]string) string {
	escape := strings.NewReplacer("|", `\|`, "\n", " ")
	var b strings.Builder
	for i, row := range rows {
		for _, cell := range row {
			b.WriteString("| " + escape.Replace(cell) + " ")
		}
		b.WriteString("|\n")
		if i == 0 {
			b.WriteString(strings.Repeat("|---", len(row)) + "|\n")
		}
	}
	return b.String()
}
