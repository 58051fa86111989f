package hostwatch

import (
	"os"
	"testing"
	"time"

	"github.com/claudefs/claudefs/internal/testkit"
)

func TestFigure(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		var f figure
		ms := func(n int) time.Duration { return time.Duration(n) * time.Millisecond }
		for i, w := range []struct{ ms, lagMS, wantMS int }{
			{1, 0, 0}, {1, 0, 0}, {1, 20, 1},
			{90, 20, 1}, {90, 20, 1}, {90, 20, 1}, // busy CPUs
			{90, 0, 1}, {80, 0, 1}, {90, 0, 80},
			{2, 0, 2},
		} {
			f.observe(time.Second)
			f.observe(ms(w.ms))
			f.closeWindow(ms(w.lagMS))
			if got, want := time.Duration(f.nanoseconds()), ms(w.wantMS); got != want {
				t.Errorf("window %d: got %v, want %v", i, got, want)
			}
		}
		time.Sleep(maxAge + 1)
		if f.nanoseconds() != 0 {
			t.Error("the figure has not expired")
		}
	})
}

func TestVolatileStorage(t *testing.T) {
	link := t.TempDir() + "/data"
	if err := os.Symlink("/dev/shm", link); err != nil {
		t.Fatal(err)
	}
	for dir, want := range map[string]string{link: "tmpfs", "/proc": "", link + "-missing": ""} {
		if got := volatileStorage(dir); got != want {
			t.Errorf("%s: got %q, want %q", dir, got, want)
		}
	}
}
