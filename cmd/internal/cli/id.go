package cli

import (
	"fmt"
	"strconv"
	"strings"
)

// ID is a flag that takes a number or a name.
type ID struct {
	Least  uint64 // smallest valid number
	Bits   int    // width of the number
	Number uint64 // zero if Name is set
	Name   string
}

// Set treats text as a name unless it is a number. The caller validates a name.
func (f *ID) Set(text string) error {
	n, err := strconv.ParseUint(text, 0, 64)
	if err != nil && strings.Trim(text, "+-0123456789") != "" {
		f.Number, f.Name = 0, text
		return nil
	}
	if most := uint64(1)<<f.Bits - 1; err != nil || n < f.Least || n > most {
		return fmt.Errorf("invalid ID %q: want a name, or a number from %d to %d", text, f.Least, most)
	}
	f.Number, f.Name = n, ""
	return nil
}

// String returns the name or the number.
func (f *ID) String() string {
	if f.Name != "" {
		return f.Name
	}
	return strconv.FormatUint(f.Number, 10)
}

// Type returns the type of the numeric form, under which the flags were released.
func (f *ID) Type() string { return "uint" + strconv.Itoa(f.Bits) }
