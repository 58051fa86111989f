package mountctl

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/claudefs/claudefs/internal/loss"
)

func TestLossPagesListEveryFileOnce(t *testing.T) {
	var all LossPage
	for i := range loss.MaxNotes {
		all.Files = append(all.Files, LostFile{Path: loss.Path(fmt.Sprint("/\xff", i)), Copy: loss.Path(strings.Repeat("c", i*4))})
	}
	all.Files = append(all.Files, LostFile{Path: loss.Path(strings.Repeat("p", 1<<16)), Copy: loss.Path(strings.Repeat("c", 1<<16))})
	var got []LostFile
	b := make([]byte, LossesCommand.Size())
	for more := true; more; {
		if err := all.Encode(b, uint32(len(got))); err != nil {
			t.Fatal(err)
		}
		p, err := DecodeLossPage(b)
		if err != nil || len(p.Files) == 0 {
			t.Fatalf("the page after %d files is empty: %v", len(got), err)
		}
		got, more = append(got, p.Files...), p.More
	}
	if len(got) != len(all.Files) || !slices.Equal(got[:loss.MaxNotes], all.Files[:loss.MaxNotes]) {
		t.Errorf("got %d files of %d, or other ones", len(got), len(all.Files))
	}
}

func FuzzLosses(f *testing.F) {
	b := make([]byte, 512)
	if err := (LossPage{Jobs: []StoppedJob{{Name: "slurm:1", PIDs: []uint32{7}}}}).Encode(b, 0); err != nil {
		f.Fatal(err)
	}
	f.Add(b)
	f.Add(make([]byte, 8))
	f.Fuzz(func(t *testing.T, b []byte) {
		if q, err := DecodeLossRequest(b); err == nil && q.Action >= lossActions {
			t.Errorf("accepted %+v", q)
		}
		if p, err := DecodeLossPage(b); err == nil && len(p.Jobs)+len(p.Files) > len(b) {
			t.Errorf("%d items in %d bytes", len(p.Jobs)+len(p.Files), len(b))
		}
	})
}
