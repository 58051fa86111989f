package perf

import (
	"fmt"
	"io"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/claudefs/claudefs/internal/latency"
	"github.com/claudefs/claudefs/internal/report"
)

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

// WriteHTML writes the gate's outcome as one self-contained page: the verdicts, and each benchmark
// with its figures and, if GateConfig.Histograms was set, its latencies.
func (r *GateReport) WriteHTML(w io.Writer) error {
	outcome := "none failed"
	if n := len(r.Missed()); n > 0 {
		outcome = fmt.Sprint(n, " failed")
	}
	if n := len(r.Unmeasured()); n > 0 {
		outcome += fmt.Sprintf(", %d not measured", n)
	}
	p := report.Page{Title: "ClaudeFS gate " + r.Profile, Outcome: report.HTMLf("%s", outcome), Summary: append(r.Headlines(), r.Summary())}
	m := r.Machine
	p.Notes = append([]string{
		strings.TrimSuffix(fmt.Sprintf("%d targets. Linux %s, %s, %d CPUs, %s", len(r.Verdicts), m.Kernel, m.Go, m.CPUs, m.Fio), ", ") + ".",
		"Values are medians over the rounds. The best of several attempts counts, except for limits, where the worst counts.",
	}, r.Notes...)
	for i := range r.Verdicts {
		p.Targets = append(p.Targets, r.Verdicts[i].reportRow())
	}
	for _, rep := range r.Reports {
		table := rep.Table()
		p.Body += report.HTMLf(`<h2>%s <span class="muted">%s s</span></h2><p class="muted">%s%s</p>%s`,
			title(rep.Bench), math.Round(rep.Seconds), rep.Device, report.Each("<br>%s", rep.Notes), report.Table(table[1:], slices.Clone, table[0]...))
		if rep.flame != nil {
			var svg strings.Builder
			if err := rep.flame.WriteSVG(&svg); err != nil {
				return err
			}
			p.Body += "<figure>" + report.HTML(svg.String()) + "</figure>\n" // WriteSVG escapes its text.
			p.Scripts = true
		}
		for _, row := range rep.Rows {
			if len(row.latencies) > 0 {
				p.Body += report.HTMLf("<h3>%s</h3>\n", row.Labels)
			}
			for _, name := range sortedKeys(row.latencies) {
				p.Body += draw(name, row.latencies[name])
			}
		}
	}
	_, err := io.WriteString(w, string(p.HTML()))
	return err
}

// reportRow returns the verdict as a row of the table of targets.
func (v *Verdict) reportRow() report.Target {
	t := report.Target{Name: v.Name, Goal: v.Op + " " + v.quantity(v.Value), Measured: v.quantity(v.Measured), Note: report.HTMLf("%s", v.What)}
	severity := report.Good
	switch {
	case v.Failed != "":
		severity, t.Measured = report.Bad, "-"
		t.Note += "<br>" + severity.Badge(v.Failed)
	case v.fails():
		severity = report.Bad
	case v.missed():
		severity = report.Warn
	}
	t.Verdict = severity.Badge(v.text())
	if v.Layer != "" {
		t.Note += report.HTMLf("<br>Layer: %s", v.Layer)
	}
	var shares report.HTML
	for _, name := range v.Layers.byPart() {
		shares += report.HTMLf(`<i style="width:%s%%" title="%s: %[1]s %%"></i>`, math.Round(100*v.Layers[name]), name)
	}
	if shares != "" {
		t.Note += `<div class="shares">` + shares + "</div>"
	}
	return t
}

// binOf is the bar of a latency.
func binOf(d time.Duration) int {
	d = min(max(d, pictureFrom), pictureTo)
	return int(math.Log2(float64(d)/float64(pictureFrom)) * binsPerPower)
}

// draw returns a figure of a histogram.
func draw(name string, h *latency.Histogram) report.HTML {
	const height = pictureHeight + pictureFoot
	bins := make([]uint64, binOf(pictureTo)+1)
	for upTo, n := range h.Each() {
		bins[binOf(upTo)] += n
	}
	figure := report.HTMLf("<figure><figcaption>%s: %s; p50 %s, p99 %s, longest %s</figcaption>\n",
		name, h.Count(), brief(int64(h.Quantile(0.5))), brief(int64(h.Quantile(0.99))), brief(int64(h.Quantile(1))))
	figure += report.HTMLf(`<svg viewBox="0 0 %s %s" width="%[1]s" height="%s" role="img" aria-label="%s">`, len(bins)*barWidth, height, name)
	for at := pictureFrom; at < pictureTo; at *= 10 {
		figure += report.HTMLf(`<line class="tick" x1="%s" x2="%[1]s" y1="0" y2="%s"/><text x="%[1]s" y="%[3]s" dx="3">%s</text>`, binOf(at)*barWidth, height, height-3, at)
	}
	most := slices.Max(bins)
	for i, n := range bins {
		if n > 0 {
			bar := max(1, n*pictureHeight/most) // Rare outliers must stay visible.
			figure += report.HTMLf(`<rect class="bar" x="%s" y="%s" width="%s" height="%s"/>`, i*barWidth, pictureHeight-bar, barWidth-barGap, bar)
		}
	}
	return figure + "</svg></figure>\n"
}
