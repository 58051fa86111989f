package cli

import (
	"cmp"
	"errors"
	"fmt"
	"strconv"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
)

// ValueError returns the cause of a failed pflag.FlagSet.Set, for a message that already names the
// flag. It replaces the errors of strconv, which name Go functions.
func ValueError(err error) error {
	invalid, ok := errors.AsType[*pflag.InvalidValueError](err)
	if !ok {
		return err
	}
	cause := invalid.Unwrap()
	// For its own types pflag discards the cause, and says of 70000 that it is not an integer.
	if strings.HasPrefix(cause.Error(), "must be ") {
		cause = cmp.Or(parseAs(invalid.GetFlag().Value.Type(), invalid.GetValue()), cause)
	}
	number, ok := errors.AsType[*strconv.NumError](cause)
	switch {
	case !ok:
		return cause
	case errors.Is(cause, strconv.ErrRange):
		return fmt.Errorf("invalid value %q: out of range", number.Num)
	case number.Func == "ParseBool":
		return fmt.Errorf("invalid value %q: want true or false", number.Num)
	case number.Func == "ParseFloat":
		return fmt.Errorf("invalid value %q: want a number", number.Num)
	}
	return fmt.Errorf("invalid value %q: want a whole number", number.Num)
}

// integerTypes describes pflag's integer types, by name.
var integerTypes = map[string]struct {
	signed bool
	bits   int
}{
	"int": {true, 64}, "int8": {true, 8}, "int16": {true, 16}, "int32": {true, 32}, "int64": {true, 64},
	"uint": {false, 64}, "uint8": {false, 8}, "uint16": {false, 16}, "uint32": {false, 32}, "uint64": {false, 64},
}

// parseAs returns strconv's error for a value of one of pflag's basic types, and nil for any other.
func parseAs(flagType, value string) (err error) {
	integer, isInteger := integerTypes[flagType]
	switch {
	case flagType == "bool":
		_, err = strconv.ParseBool(value)
	case flagType == "float64":
		_, err = strconv.ParseFloat(value, 64)
	case isInteger && integer.signed:
		_, err = strconv.ParseInt(value, 0, integer.bits)
	case isInteger:
		_, err = strconv.ParseUint(value, 0, integer.bits)
	}
	return err
}

// flagError names the flag and the cause once each.
func flagError(_ *cobra.Command, err error) error {
	var invalid *pflag.InvalidValueError
	if errors.As(err, &invalid) {
		return fmt.Errorf("--%s: %w", invalid.GetFlag().Name, ValueError(err))
	}
	return err
}
