package cli

import "fmt"

// OnOff is a flag that is spelled on or off.
type OnOff bool

// String is on or off.
func (o *OnOff) String() string {
	if *o {
		return "on"
	}
	return "off"
}

// Set accepts on or off, and the true or false of a configuration file.
func (o *OnOff) Set(text string) error {
	if text != "on" && text != "off" && text != "true" && text != "false" {
		return fmt.Errorf("invalid value %q: want on or off", text)
	}
	*o = text == "on" || text == "true"
	return nil
}

// Type is what help calls the value.
func (o *OnOff) Type() string { return "on|off" }
