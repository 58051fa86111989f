package topology

import (
	"bytes"
	"reflect"
	"strings"
	"testing"
)

func TestCommandLines(t *testing.T) {
	top, err := Phase(2)
	if err != nil {
		t.Fatal(err)
	}
	for name, want := range map[string]string{
		"storage-a-1": "cfs server --cluster-id claudefs-phase2 --node-id storage-a-1 --listen 0.0.0.0:9400 --data-dir /data/nvme0 " +
			"--seed-nodes storage-a-1:9400,storage-a-2:9400,storage-a-3:9400 --site-id site-a --replication-target conduit-1:9401",
		"storage-a-3": "cfs server join --seed storage-a-1:9400 --token @" + SecretFile,
		"storage-b-2": "cfs server join --seed storage-b-1:9400 --token @" + SecretFile,
		"conduit-1":   "cfs-conduit --site-local site-a:9401 --site-remote site-b:9401 --listen 0.0.0.0:9402",
		"client-fuse": "cfs mount /mnt/cfs-fuse --server storage-a-1:9400 --cache-ttl 5s",
	} {
		node, err := top.Node(name)
		if err != nil {
			t.Fatal(err)
		}
		if got := strings.Join(top.Services(node, Variant{})[0].Args, " "); got != want {
			t.Errorf("%s runs %q, want %q", name, got, want)
		}
	}
}

func TestInvalidTopology(t *testing.T) {
	for _, c := range []struct{ old, new, want string }{
		{`"storage-a-2"`, `"storage-a-1"`, "storage-a-1 is listed twice"},
		{`"chaos-1"`, `"chaos 1"`, "invalid host name"},
		{`"role": "chaos"`, `"role": "conduit"`, "2 hosts have the role conduit"},
		{`"role": "chaos"`, `"role": "other"`, "unknown role"},
		{`"site-b"`, `"site-c"`, "unknown site"},
		{`"site-b"`, `"site-a"`, "each site needs a storage host"},
		{`"type"`, `"kind"`, "unknown field"},
		{`"claudefs-phase2"`, `"../x"`, "invalid cluster_id"},
		{`"t3.medium"`, `""`, "invalid type"},
		{`"name": "orchestrator"`, `"name": "boss"`, "must be named orchestrator"},
		{`"fuse-client", "site": "site-a"`, `"fuse-client"`, "must have the site site-a"},
		{`]`, `]}`, "line 15"},
		{`]`, strings.Repeat(" ", maxFileBytes) + "]", "larger than"},
	} {
		_, err := parse(bytes.ReplaceAll(phase2, []byte(c.old), []byte(c.new)))
		if err == nil || !strings.Contains(err.Error(), c.want) {
			t.Errorf("%s for %s: got %v, want %q", c.new, c.old, err, c.want)
		}
	}
}

func FuzzParse(f *testing.F) {
	f.Add(phase2)
	f.Fuzz(func(t *testing.T, data []byte) {
		top, err := parse(data)
		if err != nil {
			return
		}
		if again, err := parse(top.JSON()); err != nil || !reflect.DeepEqual(again, top) {
			t.Fatalf("%s does not load again: %v", top.JSON(), err)
		}
		for _, n := range top.Nodes {
			if len(top.ServiceNames(n)) == 0 && n.Role != ProtocolClient {
				t.Errorf("%+v has no service", n)
			}
		}
	})
}
