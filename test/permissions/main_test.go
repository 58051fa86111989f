package permissions

import (
	"testing"

	"github.com/claudefs/claudefs/internal/verify/posixcheck"
	"github.com/claudefs/claudefs/test/internal/harness"
)

var must = posixcheck.Must

func TestMain(m *testing.M) {
	harness.Main(m)
}
