package mountkeep

import (
	"errors"
	"os"
	"path/filepath"
	"slices"
	"syscall"
	"testing"
)

func TestStatusOutlivesItsPredecessor(t *testing.T) {
	path := filepath.Join(t.TempDir(), "s")
	if _, err := readStatus(path, QuerySession); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("without a socket: %v", err)
	}
	stopOld, oldErr := serveStatus(path, func(Query) Status { return Status{} })
	stop, err := serveStatus(path, func(q Query) Status { return Status{Live: true, Dirty: []uint64{uint64(q)}} })
	if err := errors.Join(oldErr, err); err != nil {
		t.Fatal(err)
	}
	stopOld()
	if s, err := readStatus(path, QueryBacklog); !s.Live || !slices.Equal(s.Dirty, []uint64{'b'}) {
		t.Errorf("got %+v, %v", s, err)
	}
	stop()
	if _, err := readStatus(path, QuerySession); !errors.Is(err, syscall.ECONNREFUSED) {
		t.Errorf("without a daemon: %v", err)
	}
}
