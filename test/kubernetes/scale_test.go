package kubernetes

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"google.golang.org/grpc/codes"

	"github.com/claudefs/claudefs/internal/testkit"
	"github.com/claudefs/claudefs/internal/verify/posixcheck"
	"github.com/claudefs/claudefs/test/internal/harness"
)

func TestCSIManyClaims(t *testing.T) {
	testkit.Long(t)
	testkit.Exhaustive(t)
	if inNamespaces(t) {
		return
	}
	d := startDriver(t)
	daemon := d.daemon()
	var times []time.Duration
	for i := range 100 {
		name, start := fmt.Sprint("claim-", i), time.Now()
		id := d.create(name, 1<<30, "")
		times = append(times, time.Since(start))
		must(t, d.publish(id, name))
		must(t, os.WriteFile(d.path(name, "f"), []byte(name), 0o644))
	}
	report(t, "CreateVolume: median %v, maximum %v", median(times), slices.Max(times))
	if sessions := harness.Admin(t, d.cluster, "sessions"); strings.Count(sessions, d.dir) != 1 || d.daemon() != daemon {
		t.Errorf("want one daemon and one session for the node:\n%s", sessions)
	}
}

func TestCSILargeClone(t *testing.T) {
	testkit.Long(t)
	testkit.Exhaustive(t)
	if inNamespaces(t) {
		return
	}
	d := startDriver(t)
	source, files := d.create("source", 8<<30, ""), cmp.Or(*harness.TreeFiles, 100_000)
	must(t, d.publish(source, "source"))
	// The first file of each directory is too large to be stored with the metadata.
	large := posixcheck.Content(1, 1<<20)
	for i := range files {
		dir, content := d.path("source", fmt.Sprint(i/harness.TreeDirFiles)), large[:100]
		if i%harness.TreeDirFiles == 0 {
			must(t, os.Mkdir(dir, 0o755))
			content = large
		}
		must(t, os.WriteFile(filepath.Join(dir, fmt.Sprint(i%harness.TreeDirFiles)), content, 0o644))
	}
	must(t, d.unpublish(source, "source"))

	stored, start := harness.StoredBytes(t, d.cluster), time.Now()
	clone := d.create("clone", 8<<30, source)
	report(t, "cloned %d files in %v", files, time.Since(start))
	must(t, d.publish(clone, "clone"))
	dirs, err := filepath.Glob(d.path("clone", "*"))
	must(t, err)
	for _, dir := range dirs {
		harness.WantContent(t, filepath.Join(dir, "0"), large)
		entries, err := os.ReadDir(dir)
		must(t, err)
		files -= len(entries)
	}
	if now := harness.StoredBytes(t, d.cluster); files != 0 || now > stored {
		t.Errorf("the clone lacks %d files, and the devices hold %d bytes instead of %d", files, now, stored)
	}
	must(t, d.unpublish(clone, "clone"))

	checkInterruptedClone(t, d, source)
	must(t, errors.Join(d.delete(source), d.delete(clone)))
	awaitNoVolumes(t, d.cluster)
}

func checkInterruptedClone(t *testing.T, d *driver, source string) {
	ctx, cancel := context.WithCancel(t.Context())
	go d.CreateVolume(ctx, createRequest("interrupted", 8<<30, source))
	testkit.Eventually(t, "the clone has begun", func() bool {
		begun, _ := filepath.Glob(d.path("mounts", class, ".csi-new", "*", "data"))
		return len(begun) > 0
	})
	cancel()
	stop(d.controller, syscall.SIGKILL)
	wantCode(t, d.publish(class+"/interrupted", "interrupted"), codes.NotFound)
	d.startController()
}
