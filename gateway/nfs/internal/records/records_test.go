package records

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"testing"
)

// loggingService records its last update, and fails if err is set.
type loggingService struct {
	last string
	err  error
}

func (s *loggingService) Update(_ context.Context, add, remove []string) error {
	s.last = fmt.Sprint(add, remove)
	return s.err
}

func TestReplaceSendsWhatTheClusterMayLack(t *testing.T) {
	service, failure := new(loggingService), errors.New("unknown outcome")
	set := NewSet(service, []string{"p:b", "other:x", "p:a"}, "p:")
	if got := set.Initial(); !slices.Equal(got, []string{"a", "b"}) {
		t.Fatalf("Initial = %q", got)
	}
	for _, step := range []struct {
		records []string
		err     error
		want    string
	}{
		{[]string{"b", "a"}, nil, ""},
		{[]string{"b", "c", "c"}, failure, "[p:c] [p:a]"},
		{[]string{"a", "b"}, nil, "[p:a] [p:c]"}, // The failed update may have taken effect.
		{[]string{"a", "b"}, nil, ""},
		{nil, nil, "[] [p:a p:b]"},
	} {
		service.last, service.err = "", step.err
		if err := set.Replace(t.Context(), step.records); !errors.Is(err, step.err) || service.last != step.want {
			t.Errorf("Replace(%q) sent %q and returned %v, want %q", step.records, service.last, err, step.want)
		}
	}
}
