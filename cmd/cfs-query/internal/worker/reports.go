package worker

import (
	"cmp"
	"database/sql/driver"
	"encoding/json"
	"fmt"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/cmd/cfs-query/internal/dirtree"
	"github.com/claudefs/claudefs/internal/queryproto"
)

// usageSQL computes the fields of a usage. Sums saturate, since sparse files can be exabytes long.
const usageSQL = `
	(count(*) - count_if(type = 'dir'))::UBIGINT, count_if(type = 'dir')::UBIGINT,
	least(sum(CASE WHEN type = 'dir' THEN 0 ELSE size END), 18446744073709551615)::UBIGINT,
	least(sum(CASE WHEN type = 'dir' THEN 0 ELSE allocated END), 18446744073709551615)::UBIGINT`

// usage is the total of some inodes. Directories add no bytes.
type usage struct{ files, dirs, size, allocated uint64 }

func scanUsage(row []driver.Value) usage {
	return usage{row[0].(uint64), row[1].(uint64), row[2].(uint64), row[3].(uint64)}
}

func (u *usage) add(v usage) {
	sum := func(a, b uint64) uint64 { return a + min(b, math.MaxUint64-a) }
	*u = usage{u.files + v.files, u.dirs + v.dirs, sum(u.size, v.size), sum(u.allocated, v.allocated)}
}

// compare orders larger usages first.
func (u usage) compare(v usage) int {
	return cmp.Or(cmp.Compare(v.allocated, u.allocated), cmp.Compare(v.size, u.size), cmp.Compare(v.files, u.files))
}

// after returns a row of the given values, followed by the usage.
func (u usage) after(values ...json.RawMessage) []json.RawMessage {
	return append(values, encodeUint(u.files), encodeUint(u.dirs), encodeUint(u.size), encodeUint(u.allocated))
}

// header starts a report with the named columns.
func (w *worker) header(names string) error {
	var columns []queryproto.Column
	for name := range strings.FieldsSeq(names) {
		typeName := "UBIGINT"
		switch name {
		case "name", "path", "type":
			typeName = "VARCHAR"
		case "changed":
			typeName = "BOOLEAN"
		case "atime", "mtime":
			typeName = "TIMESTAMP WITH TIME ZONE"
		}
		columns = append(columns, queryproto.Column{Name: name, Type: typeName})
	}
	return w.out.Columns(columns)
}

func (w *worker) report() error {
	r := w.Report
	if r.Name == queryproto.TopUsers && r.Path == "/" && w.Caller.UID == 0 {
		return w.topUsers("internal.entries") // needs neither permissions nor paths
	}
	tree, err := w.loadTree()
	if err != nil {
		return err
	}
	top, err := tree.Resolve(r.Path)
	if err != nil {
		return err
	}
	if err := w.defineVisible(tree, top); err != nil {
		return err
	}
	switch r.Name {
	case queryproto.TopUsers:
		return w.topUsers("internal.visible")
	case queryproto.TopDirs:
		return w.topDirs(tree, top)
	case queryproto.Children:
		return w.children(tree, top)
	case queryproto.Largest:
		return w.largest(tree, "true", timeColumn("mtime"))
	case queryproto.Cold:
		before := time.Now().Add(-r.Age).UTC().Format(time.RFC3339Nano)
		// A file that was just unpacked or moved has old times, and its owner may well need it.
		changed := column{"changed", fmt.Sprintf("internal.utc(greatest(ctime, btime)) >= '%s'", before), func(text string) json.RawMessage { return json.RawMessage(text) }}
		return w.largest(tree, fmt.Sprintf("internal.utc(greatest(atime, mtime)) < '%s'", before), timeColumn("atime"), timeColumn("mtime"), changed)
	}
	return fmt.Errorf("unknown report %q", r.Name)
}

func (w *worker) topUsers(source string) error {
	if err := w.header("uid files dirs size allocated"); err != nil {
		return err
	}
	sql := fmt.Sprintf("SELECT uid::UBIGINT, %s FROM %s WHERE link = 0 AND ino <> 1 GROUP BY uid ORDER BY 5 DESC, 4 DESC, 2 DESC, 1 LIMIT %d",
		usageSQL, source, w.Report.Limit)
	return w.db.Query(sql, func(row []driver.Value) error {
		return w.out.Row(scanUsage(row[1:]).after(encodeUint(row[0].(uint64)))...)
	})
}

// column is a further column of a list of files. encode gets its value as text.
type column struct {
	name, sql string
	encode    func(string) json.RawMessage
}

func timeColumn(name string) column {
	return column{name, "internal.utc(" + name + ")", encodeTimestamp}
}

// largest lists the largest regular files that meet an SQL condition.
func (w *worker) largest(tree *dirtree.Tree, condition string, further ...column) error {
	var names, selected string
	for _, c := range further {
		names, selected = names+" "+c.name, selected+", ("+c.sql+")::VARCHAR"
	}
	if err := w.header("path size allocated uid" + names); err != nil {
		return err
	}
	nodes := nodesByIno(tree, tree.Root())
	sql := fmt.Sprintf(`
		SELECT dir, name, size::UBIGINT, allocated::UBIGINT, uid::UBIGINT%s
		FROM (FROM internal.visible WHERE type = 'file' AND link = 0 AND %s ORDER BY size DESC, ino LIMIT %d)`,
		selected, condition, w.Report.Limit)
	return w.db.Query(sql, func(row []driver.Value) error {
		values := []json.RawMessage{encodeText(nodes[row[0].(uint64)].Join(row[1].(string)))}
		for _, n := range row[2:5] {
			values = append(values, encodeUint(n.(uint64)))
		}
		for i, c := range further {
			values = append(values, c.encode(row[5+i].(string)))
		}
		return w.out.Row(values...)
	})
}

func nodesByIno(tree *dirtree.Tree, top *dirtree.Node) map[uint64]*dirtree.Node {
	nodes := map[uint64]*dirtree.Node{}
	for n := range tree.Walk(top) {
		nodes[n.Ino] = n
	}
	return nodes
}

// treeUsage returns the usage below each directory at or below top, by Node.Index.
func (w *worker) treeUsage(tree *dirtree.Tree, top *dirtree.Node) ([]usage, error) {
	nodes, totals := nodesByIno(tree, top), make([]usage, tree.Len())
	err := w.db.Query("SELECT dir, "+usageSQL+" FROM internal.visible WHERE link = 0 GROUP BY dir", func(row []driver.Value) error {
		totals[nodes[row[0].(uint64)].Index] = scanUsage(row[1:])
		return nil
	})
	for _, n := range slices.Backward(slices.Collect(tree.Walk(top))[1:]) {
		totals[n.Parent.Index].add(totals[n.Index])
	}
	return totals, err
}

func (w *worker) topDirs(tree *dirtree.Tree, top *dirtree.Node) error {
	totals, err := w.treeUsage(tree, top)
	if err != nil {
		return err
	}
	var dirs []*dirtree.Node
	for n := range tree.Walk(top) {
		inRange := n != top && (w.Report.Depth == 0 || int(n.Depth-top.Depth) <= w.Report.Depth)
		if inRange && n.Known {
			dirs = append(dirs, n)
		}
	}
	slices.SortFunc(dirs, func(a, b *dirtree.Node) int {
		if order := totals[a.Index].compare(totals[b.Index]); order != 0 {
			return order
		}
		return cmp.Or(cmp.Compare(a.Depth, b.Depth), cmp.Compare(a.Name(), b.Name()), cmp.Compare(a.Ino, b.Ino))
	})
	err = w.header("path files dirs size allocated")
	for _, n := range dirs[:min(len(dirs), w.Report.Limit)] {
		err = cmp.Or(err, w.out.Row(totals[n.Index].after(encodeText(n.Path()))...))
	}
	return err
}

// child is a row of the report "children".
type child struct {
	name, kind string
	usage
}

func (w *worker) children(tree *dirtree.Tree, top *dirtree.Node) error {
	if !top.Listable {
		return cfs.Errorf("", cfs.Access, "%q: permission denied", w.Report.Path)
	}
	totals, err := w.treeUsage(tree, top)
	if err != nil {
		return err
	}
	var list []child
	for n := range top.Subdirs() {
		list = append(list, child{n.Name(), "dir", totals[n.Index]})
	}
	sql := fmt.Sprintf(`
		SELECT name, type, size::UBIGINT, allocated::UBIGINT FROM internal.visible
		WHERE dir = %d AND type <> 'dir' AND link = 0 ORDER BY allocated DESC, size DESC, name LIMIT %d`, top.Ino, w.Report.Limit)
	err = w.db.Query(sql, func(row []driver.Value) error {
		list = append(list, child{row[0].(string), row[1].(string), usage{1, 0, row[2].(uint64), row[3].(uint64)}})
		return nil
	})
	if err != nil {
		return err
	}
	slices.SortFunc(list, func(a, b child) int { return cmp.Or(a.compare(b.usage), cmp.Compare(a.name, b.name)) })

	var listed usage
	err = w.header("name path type files dirs size allocated")
	for _, c := range list[:min(len(list), w.Report.Limit)] {
		err = cmp.Or(err, w.out.Row(c.after(encodeText(c.name), encodeText(top.Join(c.name)), encodeText(c.kind))...))
		if listed.add(c.usage); c.kind == "dir" {
			listed.dirs++
		}
	}
	all := totals[top.Index]
	rest := usage{all.files - listed.files, all.dirs - listed.dirs, all.size - listed.size, all.allocated - listed.allocated}
	if err != nil || rest == (usage{}) {
		return err
	}
	return w.out.Row(rest.after(null(), null(), encodeText("other"))...)
}
