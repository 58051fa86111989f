package sim

import (
	"flag"
	"slices"
)

var strict = flag.Bool("sim.strict", false, "also check what knownDefects excuses")

// defect names a way in which the product breaks an invariant.
type defect string

const (
	nameArrivesFirst  defect = "a renamed file reaches the other site before its data"
	clonesMultiply    defect = "replication and repair store shared bytes once for each clone"
	backupStallsDrain defect = "a drain that must restripe waits for backups, and gives no reason"
)

// knownDefects are the only failures that the simulator excuses. A fix removes its entry.
var knownDefects = []defect{
	nameArrivesFirst,
	clonesMultiply,
	backupStallsDrain,
}

func excused(d defect) bool { return !*strict && slices.Contains(knownDefects, d) }
