package dev

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/claudefs/claudefs/deploy"
)

// typeLine runs a line in a login shell on a node.
func (l *lab) typeLine(node, line string) string {
	l.t.Helper()
	return l.run("exec", node, "--", "bash", "-lec", line)
}

// TestGuide types the lines of the deployment guide on the hosts, exactly as they are written.
func TestGuide(t *testing.T) {
	l := newLab(t)
	l.up()
	const join = `cfs server join --seed storage-a-1:9400 --token $CLUSTER_SECRET`
	for _, typed := range [][3]string{
		{"storage-a-1", "server", `cfs server --cluster-id "claudefs-phase2" --node-id "storage-a-1" --listen 0.0.0.0:9400 --data-dir /data/nvme0 \
  --seed-nodes "storage-a-1:9400,storage-a-2:9400,storage-a-3:9400" --site-id "site-a" --replication-target "conduit-1:9401"`},
		{"storage-a-2", "server", join},
		{"storage-a-3", "server", join},
		{"conduit-1", "conduit", `cfs-conduit --site-local "site-a:9401" --site-remote "site-b:9401" --listen 0.0.0.0:9402`},
	} {
		node, service := typed[0], typed[0]+"/"+typed[1]
		l.run("stop", service)
		pid := strings.TrimSpace(l.typeLine(node, typed[2]+" >/tmp/typed.log 2>&1 & echo $!"))
		health := map[string]string{"server": ":9800", "conduit": ":9402"}[typed[1]]
		l.typeLine(node, "curl -fs --retry 60 --retry-delay 1 --retry-all-errors http://"+node+health+"/healthz || { cat /tmp/typed.log; false; }")
		l.checkFile(node, l.writeFile(node))
		l.sh(node, fmt.Sprintf("kill %s; tail --pid %[1]s -s 0.1 -f /dev/null", pid))
		l.run("start", service)
		l.typeLine(node, "curl -fs --retry 60 --retry-delay 1 --retry-all-errors http://"+node+health+"/healthz")
	}

	l.run("stop", "client-fuse/mount")
	l.typeLine("client-fuse", "cfs mount /mnt/cfs-fuse --server storage-a-1:9400 --cache-ttl 5s")
	sum := l.writeFile("typed")
	l.typeLine("client-fuse", "cfs umount /mnt/cfs-fuse")
	l.run("start", "client-fuse/mount")
	for _, node := range []string{"client-fuse", "orchestrator", "storage-a-2", "storage-b-1"} {
		wantText(t, l.typeLine(node, "mkdir /mnt/x; cfs mount /mnt/x; sha256sum </mnt/x/data/typed; cp /mnt/x/data/typed /mnt/x/$HOSTNAME; cfs umount /mnt/x"), sum)
	}
	status := l.await("the cluster is ready", func(s *deploy.Status) bool { return s.Ready })
	t.Run("NFS", func(t *testing.T) {
		if notes := nodeOf(status, "client-nfs").Notes; len(notes) > 0 {
			t.Skip(notes[0])
		}
		wantText(t, l.in(t).typeLine("client-nfs", `umount /mnt/cfs-nfs
mount -t nfs -o vers=3,proto=tcp storage-a-1:/data /mnt/cfs-nfs
sha256sum </mnt/cfs-nfs/typed`), sum)
	})
	for _, node := range []string{"orchestrator", "storage-a-1", "storage-a-2"} {
		wantText(t, l.typeLine(node, "curl http://storage-a-1:9800/metrics | grep claudefs"), "claudefs_raft_is_leader")
		wantText(t, l.typeLine(node, `cfs admin trace --since 1h --filter "replication"`), "site-b")
	}
	// Only the leader exports the metrics of the cluster, and any server may lead after the restarts.
	wantText(t, l.typeLine("orchestrator", "curl -fs 'http://storage-a-[1-3]:9800/metrics'"), "claudefs_cluster_")
	t.Run("Orchestrator", func(t *testing.T) { testOrchestrator(l.in(t), status) })
	l.downAll()
}

func testOrchestrator(l *lab, status *deploy.Status) {
	old := pids(status)["storage-a-1/s3"]
	l.sh("storage-a-1", fmt.Sprint("kill -KILL ", old))
	l.await("the gateway is back", func(s *deploy.Status) bool { return s.Ready && pids(s)["storage-a-1/s3"] != old })
	wantText(l.t, l.run("test", "--short", "s3"), "requests arrive over", "/data/nvme0/device.cfs is a regular file")
	for _, typed := range [][2]string{
		{"cfs-dev up --phase 2", "The cluster is ready"},
		{"cfs-dev status", "state: ready"},
		{"cfs-dev cost", "budget: ok"},
		{"grep -m1 's3: passed' <(cfs-dev logs --agent A9)", "checks passed"},
		{"cat /var/log/cfs-bootstrap.log", "creating the orchestrator"},
		{"cat /var/log/cfs-agents/supervisor.log", "paired the sites"},
		{"cat /var/log/cfs-agents/watchdog.log", "service=s3"},
		{"cat /var/log/cfs-agents/a9-validation.log", "cfs-dev test succeeded"},
		{"cfs-dev down", "The spot instances are gone"},
	} {
		wantText(l.t, l.typeLine("orchestrator", typed[0]), typed[1])
	}
}

// TestTopologyFile runs the example of the manual.
func TestTopologyFile(t *testing.T) {
	l := newLab(t)
	page, err := os.ReadFile("../../docs/dev/cfs-dev.md")
	must(t, err)
	file := filepath.Join(t.TempDir(), "topology.json")
	must(t, os.WriteFile(file, regexp.MustCompile("(?s)```json\n(.*?)```").FindSubmatch(page)[1], 0o644))
	if status := l.up("--topology", file); len(status.Nodes) != 8 {
		t.Fatalf("the hosts are %v, want 8", status.Nodes)
	}
	l.run("test", "--topology", file, "--short", "lag", "s3")
	wantText(t, l.typeLine("orchestrator", "cfs-dev exec a2 -- cfs admin status"), "small")
	wantText(t, l.fails("up"), "another topology")
	wantText(t, l.fails("test"), "another topology")
	l.downAll()
}

// TestSpotNotice interrupts each of site B's two servers. Without a notice, that needs a recovery.
func TestSpotNotice(t *testing.T) {
	l := newLab(t)
	status := l.up()
	for _, node := range []string{"storage-b-1", "storage-b-2"} {
		old, sum := instanceOf(status, node), l.writeFile(node)
		terminate := l.command(t.Context(), "terminate", node, "--notice", "5m")
		must(t, terminate.Start())
		l.await("one voter is left", func(*deploy.Status) bool {
			out, _ := l.try("exec", node, "--", "cfs", "admin", "nodes", "--json") // An election fails it.
			return strings.Count(out, `"voter": true`) == 1
		})
		must(t, terminate.Process.Signal(os.Interrupt))
		must(t, terminate.Wait())
		status = l.await(node+" is replaced", func(s *deploy.Status) bool { return s.Ready && instanceOf(s, node) != old })
		l.checkFile(node, sum)
		wantText(t, l.admin(node, "fsck", "--wait", "1m"), "in 2 replicas")
	}
}
