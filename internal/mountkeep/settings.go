package mountkeep

import (
	"encoding/json"
	"os"
	"path/filepath"
)

// Settings are what a recovery must share with the daemon that has exited.
type Settings struct {
	// Fixed maps names such as "--path" and "option noatime" to their values.
	Fixed map[string]string `json:"fixed"`
	Root  uint64            `json:"root"`
	// KeepMounted is set if the daemon leaves the mount in place when it is stopped.
	KeepMounted bool `json:"keep_mounted,omitempty"`
}

// SettingsPath returns the file in which the daemon of a recoverable mount saves its Settings.
func SettingsPath(dev string) string { return filepath.Join(Dir(dev), "settings.json") }

// ReadSettings reads that file.
func ReadSettings(dev string) (s Settings, _ error) {
	raw, err := os.ReadFile(SettingsPath(dev))
	if err == nil {
		err = json.Unmarshal(raw, &s)
	}
	return s, err
}
