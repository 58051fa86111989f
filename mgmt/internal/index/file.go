package index

import (
	"errors"
	"io"
	"iter"
	"os"

	"github.com/parquet-go/parquet-go"

	"github.com/claudefs/claudefs/mgmt/internal/parquetfile"
)

// file describes a Parquet file of the index.
type file = parquetfile.File

// WriteFile writes rows, which must be sorted by Ino and Link, to a new Parquet file.
func WriteFile(path string, rows iter.Seq2[Row, error]) error {
	_, err := parquetfile.Write(path, rows)
	return err
}

// cursor reads the rows of a file in order.
type cursor struct {
	in     *os.File
	reader *parquet.GenericReader[Row]
	rows   []Row // the current row and those read ahead; empty at the end
}

func openCursor(path string) (*cursor, error) {
	in, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	reader, err := parquetfile.NewReader[Row](in)
	if err != nil {
		return nil, errors.Join(err, in.Close())
	}
	c := &cursor{in: in, reader: reader}
	if err := c.fill(); err != nil {
		c.close()
		return nil, err
	}
	return c, nil
}

// fill reads into new memory, because the consumer may still hold earlier rows.
func (c *cursor) fill() error {
	rows := make([]Row, parquetfile.BatchRows)
	n, err := c.reader.Read(rows)
	if c.rows = rows[:n]; err == io.EOF {
		return nil
	}
	return err
}

func (c *cursor) advance() error {
	if c.rows = c.rows[1:]; len(c.rows) > 0 {
		return nil
	}
	return c.fill()
}

func (c *cursor) close() {
	_, _ = c.reader.Close(), c.in.Close() // Nothing was written.
}

// mergeFiles yields the rows of each inode from the last of the files that has the inode.
func mergeFiles(paths []string) iter.Seq2[Row, error] {
	return func(yield func(Row, error) bool) {
		var cursors []*cursor
		for _, path := range paths {
			c, err := openCursor(path)
			if err != nil {
				yield(Row{}, err)
				return
			}
			defer c.close()
			cursors = append(cursors, c)
		}
		for winner := lowest(cursors); winner != nil; winner = lowest(cursors) {
			ino := winner.rows[0].Ino
			for _, c := range cursors {
				for len(c.rows) > 0 && c.rows[0].Ino == ino {
					if c == winner && !yield(c.rows[0], nil) {
						return
					}
					if err := c.advance(); err != nil {
						yield(Row{}, err)
						return
					}
				}
			}
		}
	}
}

// lowest returns the last of the cursors that are at the lowest inode, or nil if all have ended.
func lowest(cursors []*cursor) (found *cursor) {
	for _, c := range cursors {
		if len(c.rows) > 0 && (found == nil || c.rows[0].Ino <= found.rows[0].Ino) {
			found = c
		}
	}
	return found
}
