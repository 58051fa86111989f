package units

import (
	"fmt"
	"math/big"
	"regexp"
	"strconv"
	"strings"
)

// maxTextBytes bounds the text of a size or a duration.
const maxTextBytes = 128

// Bytes is a number of bytes: a flag.Value, and text in JSON.
type Bytes int64

// sizeUnits maps lower-case suffixes to bytes. As in dd(1), "G", "Gi" and "GiB" are powers of 1024,
// and "GB" is a power of 1000.
var sizeUnits = map[string]int64{
	"": 1, "b": 1,
	"k": 1 << 10, "ki": 1 << 10, "kib": 1 << 10, "kb": 1e3,
	"m": 1 << 20, "mi": 1 << 20, "mib": 1 << 20, "mb": 1e6,
	"g": 1 << 30, "gi": 1 << 30, "gib": 1 << 30, "gb": 1e9,
	"t": 1 << 40, "ti": 1 << 40, "tib": 1 << 40, "tb": 1e12,
	"p": 1 << 50, "pi": 1 << 50, "pib": 1 << 50, "pb": 1e15,
}

// termPattern matches a decimal number and its unit at the start of a text.
var termPattern = regexp.MustCompile(`^(\d+\.?\d*|\.\d+)\s*(\pL*)\s*`)

// cutTerm splits the first number and its unit off text. It returns a nil number if there is none.
func cutTerm(text string) (number *big.Rat, unit, rest string) {
	m := termPattern.FindStringSubmatch(text)
	if m == nil || len(text) > maxTextBytes {
		return nil, "", text
	}
	number, _ = new(big.Rat).SetString(m[1]) // The pattern admits only valid numbers.
	return number, m[2], text[len(m[0]):]
}

// scale returns number times unit, rounded down.
func scale(number *big.Rat, unit int64) *big.Int {
	n := new(big.Int).Mul(number.Num(), big.NewInt(unit))
	return n.Quo(n, number.Denom())
}

// Set parses a number with an optional unit, and rounds it down to whole bytes. The case of the
// unit does not matter. A rate may be written as "32MB/s".
func (b *Bytes) Set(text string) error {
	number, unit, rest := cutTerm(strings.TrimPrefix(strings.TrimSpace(text), "+"))
	factor := sizeUnits[strings.ToLower(unit)]
	if rest == "/s" && strings.HasSuffix(unit, "B") { // "Mb/s" would mean bits.
		rest = ""
	}
	if number == nil || factor == 0 || rest != "" {
		return fmt.Errorf("invalid size %q: want a number with an optional unit, such as 64MiB", text)
	}
	n := scale(number, factor)
	switch {
	case factor == 1 && strings.Contains(text, "."), n.Sign() == 0 && number.Sign() != 0:
		return fmt.Errorf("invalid size %q: want whole bytes, or a larger unit such as GiB", text)
	case !n.IsInt64():
		return fmt.Errorf("invalid size %q: too large", text)
	}
	*b = Bytes(n.Int64())
	return nil
}

// String returns the exact size in the largest binary unit that divides it.
func (b Bytes) String() string {
	for _, unit := range []string{"TiB", "GiB", "MiB", "KiB"} {
		if factor := sizeUnits[strings.ToLower(unit)]; b > 0 && int64(b)%factor == 0 {
			return strconv.FormatInt(int64(b)/factor, 10) + unit
		}
	}
	return strconv.FormatInt(int64(b), 10)
}

// Type is what help calls it.
func (b *Bytes) Type() string { return "size" }

// UnmarshalText is Set.
func (b *Bytes) UnmarshalText(text []byte) error { return b.Set(string(text)) }

// MarshalText is String.
func (b Bytes) MarshalText() ([]byte, error) { return []byte(b.String()), nil }
