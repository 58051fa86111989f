package admincmd

import (
	"strings"
	"testing"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client"
	"github.com/claudefs/claudefs/internal/testkit/testcluster"
)

func TestVolumeAndSnapshotCommands(t *testing.T) { inBubble(t, testVolumeAndSnapshotCommands) }

func testVolumeAndSnapshotCommands(t *testing.T) {
	addr := testcluster.New(t, testcluster.Options{World: testWorld}).Addrs[0]
	for _, c := range []struct {
		args string
		code int
		want string
	}{
		{"volume create /a --quota-bytes 1.5GiB --quota-inodes 2k", 0, "0 B of 1.5 GiB and 1 of 2000 inodes"},
		{"volume create /a/", 1, "already a volume"},
		{"volume create /x/y", 1, `"/x" does not exist`},
		{"volume create x", 2, "not inside a ClaudeFS mount"},
		{"volume create /b --quota-bytes big", 2, "invalid size"},
		{"volume create /b --quota-bytes 0.1", 2, "want whole bytes"},
		{"volume create /b --quota-inodes -1", 2, "invalid count"},
		{"volume create /b --quota-inodes 9999999999999G", 2, "invalid count"},
		{"volume create /" + strings.Repeat("n", 256), 2, "longer than 255"},
		{"volume create cfs:/a/\x1b[2J", 0, "is ready"},
		{"volume set /a", 2, "--quota-bytes"},
		{"volume set /a --quota-bytes none --json", 0, `"quota_bytes": 0,` + "\n" + `  "quota_inodes": 2000`},
		{"volume list", 0, `/a/\x1b[2J`},
		{"volume list /a --json", 0, `"used_inodes": 2`},
		{"volume remove /", 1, "root volume"},

		{"volume create /s --scratch", 0, "is ready"},
		{"volume create /s/a,b", 0, "is ready"},
		{"volume purge /s --older-than 3m", 0, "Nothing was removed"},
		{"volume purge /s --older-than 3m --delete", 2, "at least 1d"},
		{"volume purge /s --older-than 1d --tree-depth -1", 2, "must not be negative"},
		{"volume purge /s --older-than 1d --exclude /a", 2, "is not below"},
		{"volume purge /s --older-than 1d --exclude /s/typo", 0, "matched nothing"},
		{"volume purge /s --older-than 1d --delete --exclude /s/typo", 2, `"/s/typo" does not exist`},
		{"volume purge /s --older-than 1d --delete --exclude ./typo/*.pt", 2, `"/s/typo" does not exist`},
		{"volume purge /s --older-than 1d --delete --exclude a,b --exclude b,c", 2, `"b,c" matches nothing`},
		{"volume purge /s --older-than 1d --delete --exclude a,b --exclude *.keep --exclude /s/typo* --exclude /s/\\a,b", 0, "Removed 0 files"},

		{"snapshot create /a one --json", 0, `"root_ino": "92`},
		{"snapshot create /a one", 1, "already has a snapshot"},
		{"snapshot create /a a/b", 2, "invalid snapshot name"},
		{"snapshot create /a/.snapshots/one two", 1, "live directory"},
		{"snapshot create /a \x1b[2J", 0, "Created"},
		{"snapshot list", 0, `\x1b[2J`},
		{"snapshot list / --json", 0, `"snapshots": []`},
		{"volume remove /a", 1, "has snapshots"},
		{"scan /a one", 0, `"name":"\u001b[2J"`},
		{"scan /a", 2, "[PATH NAME]"},
		{"scan /a none", 1, "no snapshot named"},
		{"snapshot restore /a/\x1b[2J one", 1, `it is a snapshot of "/a"`},
		{"snapshot restore /a one ../x", 2, "relative path inside"},
		{"snapshot restore /a one missing", 1, "missing"},
		{"snapshot restore /a one --to /a/.snapshots/one/x", 1, "read-only"},
		{"snapshot restore /a one --to=", 2, "empty"},
		{"snapshot restore /a one \x1b[2J --to /copy/ --dry-run", 0, "create  /copy\ncreate  \"/copy/\\x1b[2J\"\nDry run: would restore 2 names"},
		{"snapshot restore /a one --to /copy --json --no-settings", 0, `"restored": 2`},
		{"volume set /copy --quota-inodes 1", 1, "not a volume"},
		{"snapshot restore /a one --to /copy", 0, `Not restored: volume "/copy" (unlimited bytes, 2000 inodes)`},
		{"snapshot restore /a one --to /other", 0, "With 2 volumes"},
		{"volume list /other --json", 0, `"quota_inodes": 2000`},
		{"snapshot delete /a one", 0, "Deleted"},
		{"snapshot delete /a one", 1, "no snapshot named"},
		{"snapshot delete /a \x1b[2J", 0, "Deleted"},
		{"volume remove /a", 0, "no longer a volume"},
		{"volume list /a --json", 0, `"path": "/"`},

		{"snapshot schedule set /a daily --every 1d --keep 7", 0, "every 1d"},
		{"snapshot schedule set /a fast --every 1ms --keep 7", 2, "invalid interval"},
		{"snapshot schedule set /a none --every 1h --keep 0", 2, "cannot keep 0"},
		{"snapshot schedule set /a hourly --every 1h", 2, "keep"},
		{"snapshot schedule /a", 2, "list, remove, set"},
		{"snapshot schedule", 0, "daily"},
		{"snapshot schedule list /a --json", 0, `"keep": 7`},
		{"snapshot schedule remove /a daily", 0, "Removed"},
		{"snapshot schedule remove /a daily", 1, "no schedule named"},
	} {
		code, stdout, stderr := runAdmin(t, append(strings.Fields(c.args), "--server", addr)...)
		if out := stdout + stderr; code != c.code || !strings.Contains(out, c.want) || strings.Contains(out, "\x1b") {
			t.Errorf("%q: status %d, output %q; want status %d and %q", c.args, code, out, c.code, c.want)
		}
	}
}

func TestRestoreRefusesAPlaceThatIsMoreOpen(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		cluster, ctx := testcluster.New(t, testcluster.Options{World: testWorld}), t.Context()
		c := cluster.NewClient(t, client.Config{})
		create := func(dir cfs.Ino, name string, mode uint32) cfs.Ino {
			a, err := c.Create(ctx, cfs.Cred{}, dir, name, mode, 0, "", true)
			if err != nil {
				t.Fatal(err)
			}
			return a.Ino
		}
		run := func(args string, wantCode int, want string) {
			code, stdout, stderr := runAdmin(t, append(strings.Fields(args), "--server", cluster.Addrs[0])...)
			if code != wantCode || !strings.Contains(stdout+stderr, want) {
				t.Errorf("%q: status %d, output %q; want status %d and %q", args, code, stdout+stderr, wantCode, want)
			}
		}
		private := create(cfs.RootIno, "latest", cfs.ModeDir|0o700)
		create(private, "key", cfs.ModeRegular|0o644)
		create(private, "own", cfs.ModeRegular|0o600)
		create(create(private, "sub", cfs.ModeDir|0o755), "deep", cfs.ModeRegular|0o644)
		public := create(cfs.RootIno, "public", cfs.ModeDir|0o755)
		create(public, "file", cfs.ModeRegular|0o644)
		run("snapshot create / s", 0, "Created")
		if err := c.Unlink(ctx, cfs.Cred{}, public, "file"); err != nil {
			t.Fatal(err)
		}
		if err := c.Rename(ctx, cfs.Cred{}, cfs.RootIno, "latest", cfs.RootIno, "old", 0); err != nil {
			t.Fatal(err)
		}
		create(create(cfs.RootIno, "latest", cfs.ModeDir|0o755), "sub", cfs.ModeDir|0o755)
		run("snapshot restore / s latest/key", 1, "more users")
		run("snapshot restore / s latest/own", 0, "Restored 1 name")
		run("snapshot restore / s latest", 1, "more users")
		run("snapshot restore / s --dry-run", 1, `"/latest/sub/deep": more users`)
		run("snapshot restore / s", 1, `"/latest/key": more users`)
		run("snapshot restore / s public", 0, "Restored 0 names")
		for _, args := range []string{"latest/key --to /public/key", "latest/key --to /public", "latest/key --to /public/", "latest --to /public"} {
			run("snapshot restore --check-access / s "+args, 1, "more users")
		}
		run("snapshot restore --check-access / s latest/key --to /old/copy", 0, "Restored 1 name")
		run("snapshot restore --check-access / s --to /copy", 2, "needs a SUBPATH")
		run("snapshot restore / s latest/key --to /latest/key", 0, "Restored 1 name")
		run("snapshot restore / s latest/sub --to /latest/sub", 0, "Restored 1 name")
		// Nothing is missing from the open directory now.
		run("snapshot restore / s", 0, "Restored 0 names")
		run("snapshot restore / s latest", 0, "Restored 0 names")
	})
}
