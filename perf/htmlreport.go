package perf

import (
	_ "embed"
	"html/template"
	"io"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/claudefs/claudefs/internal/latency"
)

//go:embed report.html
var reportHTML string

// The picture of a histogram: its bars are binsPerPower to each power of two, from
// pictureFrom to pictureTo; what is outside counts at the ends.
const (
	pictureFrom   = time.Microsecond
	pictureTo     = 10 * time.Second
	binsPerPower  = 4
	barWidth      = 8 // of a bin, in pixels, with the gap
	barGap        = 1
	pictureHeight = 64
	pictureFoot   = 14 // for the text below the bars
)

// page is what report.html shows.
type page struct {
	*GateReport
	Targets []pageTarget
	Benches []pageBench
}

type pageTarget struct {
	Name, What, Want, Measured, Verdict, Class, Layer, Failed string
	Parts                                                     []pagePart
}

// pagePart is a layer's.
type pagePart struct {
	Name    string
	Percent int
}

type pageBench struct {
	*Report
	Title string
	Table [][]string
	Rows  []pageRow
	Flame template.HTML
}

type pageRow struct {
	Labels     Labels
	Histograms []picture
}

// picture is a histogram as it is drawn.
type picture struct {
	Title             string
	Count             uint64
	P50, P99, Longest string
	Width, Height     int
	Bars              []bar
	Ticks             []tick
}

type bar struct{ X, Y, Width, Height int }

type tick struct {
	X, Y, TextY int
	Text        time.Duration
}

// WriteHTML writes the gate's outcome as one page that needs nothing else: the verdicts, and
// each bench with its numbers and, where GateConfig.Histograms was set, its latencies.
func (r *GateReport) WriteHTML(w io.Writer) error {
	t, err := template.New("report").Parse(reportHTML)
	if err != nil {
		return err
	}
	p := page{GateReport: r}
	for i := range r.Verdicts {
		p.Targets = append(p.Targets, r.Verdicts[i].page())
	}
	for _, rep := range r.Reports {
		b := pageBench{Report: rep, Title: title(rep.Bench), Table: rep.Table()}
		for _, row := range rep.Rows {
			one := pageRow{Labels: row.Labels}
			for _, name := range sortedKeys(row.latencies) {
				one.Histograms = append(one.Histograms, draw(name, row.latencies[name]))
			}
			if one.Histograms != nil {
				b.Rows = append(b.Rows, one)
			}
		}
		if rep.flame != nil {
			var svg strings.Builder
			if err := rep.flame.WriteSVG(&svg); err != nil {
				return err
			}
			b.Flame = template.HTML(svg.String()) // what is in it has been escaped there
		}
		p.Benches = append(p.Benches, b)
	}
	return t.Execute(w, p)
}

func (v *Verdict) page() pageTarget {
	t := pageTarget{
		Name: v.Name, What: v.What, Want: v.Op + " " + v.quantity(v.Value), Measured: v.quantity(v.Measured),
		Verdict: v.text(), Class: "met", Layer: v.Layer, Failed: v.Failed,
	}
	switch {
	case v.Failed != "":
		t.Class, t.Measured = "missed", "-"
	case v.fails():
		t.Class = "missed"
	case v.missed():
		t.Class = "told"
	}
	for _, name := range v.Layers.byPart() {
		t.Parts = append(t.Parts, pagePart{name, int(math.Round(100 * v.Layers[name]))})
	}
	return t
}

// binOf is the bar of a latency.
func binOf(d time.Duration) int {
	d = min(max(d, pictureFrom), pictureTo)
	return int(math.Log2(float64(d)/float64(pictureFrom)) * binsPerPower)
}

// draw makes the picture of a histogram.
func draw(name string, h *latency.Histogram) picture {
	bins := make([]uint64, binOf(pictureTo)+1)
	for upTo, n := range h.Each() {
		bins[binOf(upTo)] += n
	}
	p := picture{
		Title: name, Count: h.Count(), P50: brief(int64(h.Quantile(0.5))), P99: brief(int64(h.Quantile(0.99))), Longest: brief(int64(h.Quantile(1))),
		Width: len(bins) * barWidth, Height: pictureHeight + pictureFoot,
	}
	most := slices.Max(bins)
	for i, n := range bins {
		if n == 0 {
			continue
		}
		height := max(1, int(n*pictureHeight/most)) // the few that were long are what is looked for
		p.Bars = append(p.Bars, bar{i * barWidth, pictureHeight - height, barWidth - barGap, height})
	}
	for at := pictureFrom; at < pictureTo; at *= 10 {
		p.Ticks = append(p.Ticks, tick{binOf(at) * barWidth, p.Height, p.Height - 3, at})
	}
	return p
}
