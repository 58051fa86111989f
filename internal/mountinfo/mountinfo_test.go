package mountinfo

import (
	"bytes"
	"slices"
	"strings"
	"testing"
)

func TestParse(t *testing.T) {
	longOptions := "lowerdir=" + strings.Repeat("/layer:", 20000)
	text := strings.Join([]string{
		`22 1 252:0 / / rw,relatime shared:1 - ext4 /dev/vda rw`,
		`90 22 0:42 / /overlay rw - overlay overlay ` + longOptions,
		`91 22 0:43 / /a\040b\011c\012d\134040 rw,nosuid - fuse.cfs a:1,b:2 rw,user_id=0`,
		`92 22 0:44 / /truncated rw`,
		`93 22 0:45 / /tags ro,nodev shared:1 master:2 - fuse.x src\134y rw`,
		`94 22 0:46 / /no-source rw - tmpfs  rw`,
		`95 22 0:47 / /space-in-options rw - 9p drvfs rw,path=C:\Program Files`,
		"96 22 0:48 / /no\u00a0break rw - fuse.cfs a:1 rw",
	}, "\n")
	want := []Mount{
		{22, "252:0", "/", "ext4", "/dev/vda", "rw", "/", false, true, true},
		{90, "0:42", "/overlay", "overlay", "overlay", longOptions, "/", false, true, true},
		{91, "0:43", "/a b\tc\nd\\040", "fuse.cfs", "a:1,b:2", "rw,user_id=0", "/", false, false, true},
		{93, "0:45", "/tags", "fuse.x", `src\y`, "rw", "/", true, true, false},
		{94, "0:46", "/no-source", "tmpfs", "", "rw", "/", false, true, true},
		{95, "0:47", "/space-in-options", "9p", "drvfs", `rw,path=C:\Program`, "/", false, true, true},
		{96, "0:48", "/no\u00a0break", "fuse.cfs", "a:1", "rw", "/", false, true, true},
	}
	if got := parse([]byte(text)); !slices.Equal(got, want) {
		t.Errorf("got  %+v\nwant %+v", got, want)
	}
}

func TestAt(t *testing.T) {
	if m, found, err := At("/proc"); err != nil || !found || m.Type != "proc" || m.IsFUSE() {
		t.Errorf("At(/proc) = %+v, %v, %v", m, found, err)
	}
	if m, found, err := At(t.TempDir()); err != nil || found {
		t.Errorf("At(a new directory) = %+v, %v, %v", m, found, err)
	}
}

func TestContaining(t *testing.T) {
	if m, rest, found, err := Containing("/proc/1/none"); err != nil || !found || m.Point != "/proc" || rest != "1/none" {
		t.Errorf("Containing(/proc/1/none) = %+v, %q, %v, %v", m, rest, found, err)
	}
	if m, _, _, err := Containing("/processes"); err != nil || m.Point == "/proc" {
		t.Errorf("Containing(/processes) = %+v, %v", m, err)
	}
}

func FuzzParse(f *testing.F) {
	const last = "\n22 1 252:0 / /last rw shared:1 - ext4 /dev/vda rw\n"
	f.Add([]byte(last))
	f.Add([]byte(`1 2 0:1 / /a\040b rw -`))
	f.Add([]byte("1 2 0:1 / /a\\04 rw - x \\\n\n - - - - - - - - -"))
	f.Fuzz(func(t *testing.T, text []byte) {
		mounts := parse(append(bytes.Clone(text), last...))
		if len(mounts) == 0 || mounts[len(mounts)-1].Point != "/last" {
			t.Errorf("the input hides a later line: %+v", mounts)
		}
	})
}
