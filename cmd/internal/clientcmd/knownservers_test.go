package clientcmd

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"testing"
)

func TestKnownServersOutliveTheConfiguredOnes(t *testing.T) {
	f := &Identity{TLS: true, Root: t.TempDir()}
	remember := func(cluster string, configured []string, current ...string) {
		t.Helper()
		dir := filepath.Join(f.Root, cluster)
		if err := errors.Join(os.MkdirAll(dir, 0o700), os.WriteFile(dir+"/cert.pem", nil, 0o600), rememberServers(dir, configured, current)); err != nil {
			t.Fatal(err)
		}
	}
	want := func(configured []string, clusterID string, want ...string) {
		t.Helper()
		if got := f.withKnownServers(configured, clusterID); !slices.Equal(got, want) {
			t.Errorf("%v becomes %v, want %v", configured, got, want)
		}
	}
	alias := []string{"alias"}
	remember("a", alias, "s1:9400", "s2:9400")
	remember("a", alias, "s3:9400")
	want(alias, "", "alias:9400", "s3:9400", "s1:9400", "s2:9400")
	want([]string{"s2:9400"}, "", "s2:9400", "s3:9400", "alias:9400", "s1:9400")
	want([]string{"other"}, "", "other")

	remember("b", alias, "t1:9400") // The name now belongs to another cluster.
	want(alias, "", "alias")
	want(alias, "b", "alias:9400", "t1:9400")

	for i := range 2 * maxEarlierServers {
		remember("b", alias, fmt.Sprint("t", i, ":9400"))
	}
	if got := f.withKnownServers(alias, "b"); len(got) != 1+maxEarlierServers {
		t.Errorf("%d servers are remembered", len(got))
	}
}
