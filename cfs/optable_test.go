package cfs

import "testing"

func TestEveryOperationHasARule(t *testing.T) {
	for k := OpCreate; k.Valid(); k++ {
		r := opRules[k]
		switch {
		case r.name == "" || r.proposer == 0 || r.recalls == 0:
			t.Errorf("operation %d has no complete row in opRules: %+v", k, r)
		case !SupportedLevels().Contains(r.minLevel):
			t.Errorf("%v needs level %d, but this build supports %v", k, r.minLevel, SupportedLevels())
		case k > OpAcquire && r.minLevel == LevelBase:
			t.Errorf("%v is allowed at the base level, where it would halt a 641886e replica", k)
		case k.Recalls(RecallsNothing) && r.recalls != RecallsNothing:
			t.Errorf("%v recalls both nothing and something", k)
		}
	}
}
