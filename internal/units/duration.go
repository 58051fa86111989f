package units

import (
	"fmt"
	"math/big"
	"strings"
	"time"
)

const (
	day  = 24 * time.Hour
	week = 7 * day
)

// durationUnits maps lower-case suffixes to their length.
var durationUnits = map[string]time.Duration{
	"ns": time.Nanosecond, "us": time.Microsecond, "µs": time.Microsecond, "μs": time.Microsecond,
	"ms": time.Millisecond, "msec": time.Millisecond,
	"s": time.Second, "sec": time.Second, "secs": time.Second, "second": time.Second, "seconds": time.Second,
	"m": time.Minute, "min": time.Minute, "mins": time.Minute, "minute": time.Minute, "minutes": time.Minute,
	"h": time.Hour, "hr": time.Hour, "hrs": time.Hour, "hour": time.Hour, "hours": time.Hour,
	"d": day, "day": day, "days": day,
	"w": week, "week": week, "weeks": week,
}

// ParseDuration accepts everything that time.ParseDuration does, and also days, weeks, unit names
// and spaces: "1d", "5min", "1 hour 30 min". It rejects "M", which often means months.
func ParseDuration(text string) (time.Duration, error) {
	rest := strings.TrimSpace(text)
	if d, err := time.ParseDuration(rest); err == nil {
		return d, nil
	}
	rest, negative := strings.CutPrefix(rest, "-")
	sum := new(big.Int)
	for more := true; more; more = rest != "" {
		var number *big.Rat
		var unit string
		number, unit, rest = cutTerm(rest)
		length := durationUnits[strings.ToLower(unit)]
		if number == nil || length == 0 || unit == "M" {
			return 0, fmt.Errorf("invalid duration %q: want a number with a unit, such as 30s, 5min or 1d", text)
		}
		sum.Add(sum, scale(number, int64(length)))
	}
	if negative {
		sum.Neg(sum)
	}
	if !sum.IsInt64() {
		return 0, fmt.Errorf("invalid duration %q: too long", text)
	}
	return time.Duration(sum.Int64()), nil
}

// FormatDuration writes d exactly, with days and without the units that are zero: "7d", "1h30m",
// "2m1.5s". ParseDuration reads the result, but time.ParseDuration does not know days.
func FormatDuration(d time.Duration) string {
	if d.Abs() < time.Minute {
		return d.String()
	}
	var text strings.Builder
	sign := time.Duration(1)
	if d < 0 {
		sign = -1
		text.WriteByte('-')
	}
	for _, unit := range []string{"d", "h", "m"} {
		if count := d / durationUnits[unit]; count != 0 {
			fmt.Fprintf(&text, "%d%s", sign*count, unit)
		}
		d %= durationUnits[unit]
	}
	if d != 0 {
		text.WriteString(d.Abs().String())
	}
	return text.String()
}
