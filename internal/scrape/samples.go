package scrape

import (
	"bytes"
	"io"
	"strings"

	"github.com/prometheus/common/expfmt"
	"github.com/prometheus/common/model"

	"github.com/claudefs/claudefs/cfs"
)

// maxBytes limits the input of Parse.
const maxBytes = 8 << 20

// Sample is the value of one time series.
type Sample struct {
	Name   string
	Labels string // such as {kind="a", op="get"}
	Value  float64
}

// Parse reads the Prometheus text format and returns its samples in no particular order. The error
// is cfs.Corrupt if the input is malformed or too large, and cfs.IO if reading fails.
func Parse(r io.Reader) ([]Sample, error) {
	const op = "read metrics"
	text, err := io.ReadAll(io.LimitReader(r, maxBytes+1))
	if err != nil {
		return nil, cfs.E(op, cfs.IO, err)
	}
	if len(text) > maxBytes {
		return nil, cfs.Errorf(op, cfs.Corrupt, "the response exceeds %d bytes", maxBytes)
	}
	parser := expfmt.NewTextParser(model.UTF8Validation)
	families, err := parser.TextToMetricFamilies(bytes.NewReader(text))
	if err != nil {
		return nil, cfs.E(op, cfs.Corrupt, err)
	}
	var samples []Sample
	for _, family := range families {
		vector, err := expfmt.ExtractSamples(&expfmt.DecodeOptions{}, family)
		if err != nil {
			return nil, cfs.E(op, cfs.Corrupt, err)
		}
		for _, s := range vector {
			name := string(s.Metric[model.MetricNameLabel])
			delete(s.Metric, model.MetricNameLabel)
			samples = append(samples, Sample{name, model.LabelSet(s.Metric).String(), float64(s.Value)})
		}
	}
	return samples, nil
}

// Sum adds the samples that have the given name and label, such as op="get". An empty label matches
// all samples. Sum returns cfs.NotFound if none matches, so that a removed metric is not read as 0.
func Sum(samples []Sample, name, label string) (float64, error) {
	sum, found := 0.0, false
	for _, s := range samples {
		if s.Name == name && strings.Contains(s.Labels, label) {
			sum, found = sum+s.Value, true
		}
	}
	if !found {
		return 0, cfs.Errorf("read metrics", cfs.NotFound, "no metric %s{%s}", name, label)
	}
	return sum, nil
}

// Sums returns the sum of the samples for each name.
func Sums(samples []Sample) map[string]float64 {
	sums := map[string]float64{}
	for _, s := range samples {
		sums[s.Name] += s.Value
	}
	return sums
}
