package index

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"regexp"
	"time"

	"github.com/claudefs/claudefs/admin"
	"github.com/claudefs/claudefs/internal/durable"
	"github.com/claudefs/claudefs/mgmt/internal/parquetfile"
)

const (
	manifestName    = "manifest.json"
	manifestVersion = 1
	// maxManifestBytes leaves room for a million volumes.
	maxManifestBytes = 32 << 20
)

var fileName = regexp.MustCompile(`^(base|delta)-[0-9]{1,20}\.parquet$`)

// manifest is the durable state of an index. Its slices are never changed in place.
type manifest struct {
	Version int `json:"version"`
	// Base is nil until the first scan has finished.
	Base   *file  `json:"base"`
	Deltas []file `json:"deltas"` // oldest first
	// Volumes holds the root directories of the volumes.
	Volumes []uint64 `json:"volumes"`
	// Seq is the highest number that a file or a row has had.
	Seq uint64 `json:"seq"`

	Consumer string `json:"consumer"`
	// Position is that of the first change that the files may lack. It is zero until the consumer is
	// registered.
	Position admin.Position `json:"position"`
	// Acked is a log index that the consumer is known to have reached.
	Acked uint64 `json:"acked"`
	// Updated is a time before which all committed changes are in the files.
	Updated time.Time `json:"updated"`
	// Scanned is when the last complete scan began.
	Scanned time.Time `json:"scanned"`
}

// files returns the base, if any, and the deltas.
func (m *manifest) files() []file {
	if m.Base == nil {
		return m.Deltas
	}
	return append([]file{*m.Base}, m.Deltas...)
}

func parseManifest(text []byte) (manifest, error) {
	var m manifest
	if len(text) > maxManifestBytes {
		return m, fmt.Errorf("%w: %s is larger than %d bytes", parquetfile.ErrDamaged, manifestName, maxManifestBytes)
	}
	if err := json.Unmarshal(text, &m); err != nil {
		return m, fmt.Errorf("%w: %s: %v", parquetfile.ErrDamaged, manifestName, err)
	}
	if m.Version != manifestVersion {
		return m, fmt.Errorf("%w: %s has version %d, want %d", parquetfile.ErrDamaged, manifestName, m.Version, manifestVersion)
	}
	seen := map[string]bool{}
	for _, f := range m.files() {
		if !fileName.MatchString(f.Name) || seen[f.Name] || f.Rows < 0 {
			return m, fmt.Errorf("%w: %s lists the invalid file %q", parquetfile.ErrDamaged, manifestName, f.Name)
		}
		seen[f.Name] = true
	}
	return m, nil
}

// loadManifest returns the manifest of dir after it has verified the files. If there is none, it
// returns an empty one.
func loadManifest(dir string) (manifest, error) {
	f, err := os.Open(filepath.Join(dir, manifestName))
	if errors.Is(err, os.ErrNotExist) {
		return manifest{}, nil
	} else if err != nil {
		return manifest{}, err
	}
	defer f.Close()
	text, err := io.ReadAll(io.LimitReader(f, maxManifestBytes+1))
	if err != nil {
		return manifest{}, err
	}
	m, err := parseManifest(text)
	if err != nil {
		return manifest{}, err
	}
	for _, f := range m.files() {
		if err := f.Verify(dir); err != nil {
			return manifest{}, err
		}
	}
	return m, nil
}

func (m manifest) store(dir string) error {
	m.Version = manifestVersion
	if m.Deltas == nil {
		m.Deltas = []file{}
	}
	text, err := json.MarshalIndent(m, "", "  ")
	if err != nil {
		return err
	}
	return durable.Replace(filepath.Join(dir, manifestName), append(text, '\n'))
}
