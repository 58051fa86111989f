package fsm

import "github.com/claudefs/claudefs/raftmeta/fsm/internal/schema"

// TimeNS returns the state's time, which is the earliest that a command can have.
func TimeNS(r Reader) (int64, error) {
	t := inspect(r)
	return int64(t.Counter(schema.Stamp)), t.Err()
}

// TimeNS returns the state's time after the last command.
func (m *Machine) TimeNS() int64 { return m.t.stamp }
