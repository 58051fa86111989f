package servercmd

import (
	"fmt"
	"strconv"
	"strings"
)

// idFlag is a flag that takes a number or a name.
type idFlag struct {
	least  uint64
	bits   int
	number uint64
	name   string
}

// Set treats text as a name unless it is a number. Package node validates a name.
func (f *idFlag) Set(text string) error {
	n, err := strconv.ParseUint(text, 0, 64)
	if err != nil && strings.Trim(text, "+-0123456789") != "" {
		f.number, f.name = 0, text
		return nil
	}
	if most := uint64(1)<<f.bits - 1; err != nil || n < f.least || n > most {
		return fmt.Errorf("invalid ID %q: want a name, or a number from %d to %d", text, f.least, most)
	}
	f.number, f.name = n, ""
	return nil
}

// String returns the name or the number.
func (f *idFlag) String() string {
	if f.name != "" {
		return f.name
	}
	return strconv.FormatUint(f.number, 10)
}

// Type returns the type of the numeric form, under which the flag was released.
func (f *idFlag) Type() string { return "uint" + strconv.Itoa(f.bits) }
