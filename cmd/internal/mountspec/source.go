package mountspec

import (
	"strings"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/hostport"
)

const unixSource = "unix:"

// ParseSource parses HOST[:PORT][,HOST[:PORT]..]:/[PATH]. An IPv6 address must be in brackets, and
// a server may be unix:PATH.
func ParseSource(source string) (servers []string, path string, err error) {
	end := serverEnd(source)
	for strings.HasPrefix(source[end:], ",") {
		rest := strings.TrimLeft(source[end+1:], " ")
		end = len(source) - len(rest) + serverEnd(rest)
	}
	if servers, err = hostport.ParseList(source[:end], hostport.ServerPort); err != nil {
		return nil, "", cfs.Errorf("source "+source, cfs.Usage, "%v", err)
	}
	if len(servers) == 0 || end == len(source) {
		return nil, "", cfs.Errorf("source "+source, cfs.Usage, "want HOST[:PORT][,HOST[:PORT]..]:/[PATH]")
	}
	return servers, source[end+1:], nil
}

// serverEnd is where a list of servers has the end of its first.
func serverEnd(list string) int {
	from := 0 // what is before is part of the server, whatever it is
	switch {
	case strings.HasPrefix(list, unixSource):
		from = len(unixSource)
	case strings.HasPrefix(list, "["):
		from = max(strings.IndexByte(list, ']'), 0)
	}
	for i := from; i < len(list); i++ {
		if list[i] == ',' || strings.HasPrefix(list[i:], ":/") {
			return i
		}
	}
	return len(list)
}
