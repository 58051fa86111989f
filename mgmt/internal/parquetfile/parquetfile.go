// Package parquetfile writes durable Parquet files, and verifies them before they are read.
package parquetfile

import (
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"iter"
	"os"
	"path/filepath"

	"github.com/parquet-go/parquet-go"

	"github.com/claudefs/claudefs/internal/durable"
)

const (
	// groupRows is the size of a row group: the unit of a reader's parallelism and of the writer's
	// memory.
	groupRows = 1 << 17
	// BatchRows is how many rows pass to or from the Parquet library at once.
	BatchRows = 1024
)

// ErrDamaged marks files that are not those that their manifest describes.
var ErrDamaged = errors.New("the stored data is damaged")

// File describes a file in a manifest.
type File struct {
	Name  string `json:"name"`
	Rows  int64  `json:"rows"`
	Bytes int64  `json:"bytes"`
	CRC32 uint32 `json:"crc32"`
}

// Write creates a durable file, or leaves none.
func Write[Row any](path string, rows iter.Seq2[Row, error]) (File, error) {
	f, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_TRUNC, 0o600)
	if err != nil {
		return File{}, err
	}
	out, sum := File{Name: filepath.Base(path)}, crc32.NewIEEE()
	if out.Rows, err = encode(io.MultiWriter(f, sum), rows); err == nil {
		out.CRC32 = sum.Sum32()
		out.Bytes, err = f.Seek(0, io.SeekCurrent)
	}
	if err == nil {
		err = errors.Join(f.Sync(), durable.SyncDir(filepath.Dir(path)))
	}
	if closeErr := f.Close(); err == nil {
		err = closeErr
	}
	if err != nil {
		_ = os.Remove(path) // The next Open removes it otherwise.
		return File{}, err
	}
	return out, nil
}

func encode[Row any](to io.Writer, rows iter.Seq2[Row, error]) (count int64, err error) {
	w := parquet.NewGenericWriter[Row](to, parquet.Compression(&parquet.Zstd), parquet.MaxRowsPerRowGroup(groupRows))
	batch := make([]Row, 0, BatchRows)
	for r, err := range rows {
		if err != nil {
			return 0, err
		}
		count++
		if batch = append(batch, r); len(batch) == BatchRows {
			if _, err := w.Write(batch); err != nil {
				return 0, err
			}
			batch = batch[:0]
		}
	}
	if _, err := w.Write(batch); err != nil {
		return 0, err
	}
	return count, w.Close()
}

// Verify checks the size and the checksum of a file, so that the Parquet decoder only gets bytes
// that its encoder wrote.
func (f File) Verify(dir string) error {
	in, err := os.Open(filepath.Join(dir, f.Name))
	if errors.Is(err, os.ErrNotExist) {
		return fmt.Errorf("%w: %s is missing", ErrDamaged, f.Name)
	} else if err != nil {
		return err
	}
	defer in.Close()
	sum := crc32.NewIEEE()
	n, err := io.Copy(sum, in)
	if err == nil && (n != f.Bytes || sum.Sum32() != f.CRC32) {
		return fmt.Errorf("%w: %s has the wrong checksum", ErrDamaged, f.Name)
	}
	return err
}

// NewReader returns a reader of the columns that Row has. The file must have been verified.
func NewReader[Row any](in *os.File) (*parquet.GenericReader[Row], error) {
	info, err := in.Stat()
	if err != nil {
		return nil, err
	}
	f, err := parquet.OpenFile(in, info.Size(), parquet.SkipPageIndex(true), parquet.SkipBloomFilters(true))
	if err != nil {
		return nil, err
	}
	return parquet.NewGenericReader[Row](f), nil
}
