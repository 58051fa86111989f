package patience

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/claudefs/claudefs/internal/testkit"
)

// The table is the first one below this heading of the manual.
const manualPage, manualHeading = "docs/reference/limits.md", "## Outages and overload"

// Client is a client of a front end. Its value is its name in the table.
type Client string

// The clients, each of which has a row for each kind of call.
const (
	Mount     Client = "mount"
	SDK       Client = "Go SDK"
	NFS3      Client = "NFSv3, hard mount"
	NFS4      Client = "NFSv4.1, hard mount"
	Boto3     Client = "S3, boto3"
	AWSGo     Client = "S3, AWS SDK for Go"
	CIFS      Client = "SMB, Linux mount"
	SMBClient Client = "SMB, smbclient"
)

var clients = []Client{Mount, SDK, NFS3, NFS4, Boto3, AWSGo, CIFS, SMBClient}

// Column is a condition of the cluster. Its value is its heading in the table.
type Column string

// The columns.
const (
	Election Column = "election"
	Outage   Column = "outage of 25 s"
	Overload Column = "three times the load"
)

var columns = []Column{Election, Outage, Overload}

const (
	noError = "no error"
	// sometimes precedes an error of a client whose time limit is close to the waits of the test.
	sometimes = "sometimes "
)

// Check fails the test if what a program has seen differs from the manual.
func Check(t *testing.T, programs ...*Program) {
	t.Helper()
	rows := manualRows(t)
	for _, p := range programs {
		for _, kind := range kinds {
			got := []string{string(p.client), string(kind)}
			for _, column := range columns {
				c := cell{kind, column}
				got = append(got, p.text(c))
				if len(p.errors[c]) > 0 {
					t.Logf("%s, %s, %s: %v", p.client, kind, column, p.errors[c])
				}
			}
			if !slices.ContainsFunc(rows, func(row []string) bool { return slices.EqualFunc(row, got, describes) }) {
				t.Errorf("the table in %s differs from this result:\n| %s |", manualPage, strings.Join(got, " | "))
			}
		}
	}
}

// describes reports whether a cell of the manual covers an observed one.
func describes(documented, got string) bool {
	if text, ok := strings.CutPrefix(documented, sometimes); ok {
		return got == text || got == noError
	}
	return got == documented
}

// manualRows returns the cells of the table, beginning with its headings.
func manualRows(t *testing.T) (rows [][]string) {
	t.Helper()
	page, err := os.ReadFile(filepath.Join(testkit.Root(t), manualPage))
	if err != nil {
		t.Fatal(err)
	}
	_, section, _ := strings.Cut(string(page), "\n"+manualHeading+"\n")
	for line := range strings.SplitSeq(section, "\n") {
		if strings.HasPrefix(line, "| ") {
			rows = append(rows, strings.Split(strings.Trim(line, "| "), " | "))
		} else if line == "" && rows != nil {
			break
		}
	}
	return rows
}
