package perf

import (
	"bufio"
	_ "embed"
	"fmt"
	"hash/fnv"
	"html"
	"io"
	"regexp"
	"strconv"
	"strings"
	"time"
	"unicode/utf8"
)

// The measures of the drawing, in its own units; flame.js knows the first three.
const (
	flameWidth     = 1200.0
	flameRow       = 17.0
	flameCharWidth = 6.65 // of the font, at most
	flameHead      = 62.0 // above the frames
	// flameLeast is the width below which a function is left out. It can be seen when the drawing is spread.
	flameLeast = 0.2
)

//go:embed flame.js
var flameScript string

//go:embed flame.css
var flameStyle string

// flameColours are red, green and blue of each kind, and what the legend calls it.
var flameColours = [flameKinds]struct {
	name string
	rgb  [3]int
}{
	kindProcess: {"", [3]int{0xdd, 0xdd, 0xdd}},
	kindOurs:    {"ClaudeFS", [3]int{0xf6, 0xa9, 0x5b}},
	kindLibrary: {"libraries", [3]int{0xf2, 0xd9, 0x75}},
	kindGo:      {"Go", [3]int{0xa9, 0xd6, 0x9c}},
	kindKernel:  {"kernel", [3]int{0xa8, 0xbd, 0xee}},
}

// colour is that of a kind, a little darker for some names, so that neighbours can be told apart.
func colour(kind flameKind, name string) string {
	h := fnv.New32a()
	h.Write([]byte(name)) // it never fails
	rgb, percent := flameColours[kind].rgb, 100-int(h.Sum32()>>8%4)*3
	return fmt.Sprintf("#%02x%02x%02x", rgb[0]*percent/100, rgb[1]*percent/100, rgb[2]*percent/100)
}

// WriteHTML writes the graph as a page that needs no other file.
func (f *Flame) WriteHTML(w io.Writer) error {
	if _, err := fmt.Fprintf(w, "<!DOCTYPE html>\n<meta charset=\"utf-8\">\n<title>%s</title>\n<body style=\"margin:0\">\n", html.EscapeString(f.title)); err != nil {
		return err
	}
	return f.WriteSVG(w)
}

// WriteSVG writes the graph as an image that needs no other file, or as a part of a page, which
// may have several. In a browser a click spreads a function over the width, and typing looks for names.
func (f *Flame) WriteSVG(w io.Writer) error {
	b := bufio.NewWriter(w)
	d := flameDrawing{b, f}
	height := flameHead + float64(d.depth(f.root, 1))*flameRow + 4
	fmt.Fprintf(b, `<svg class="flame" xmlns="http://www.w3.org/2000/svg" viewBox="0 0 %g %g" width="100%%" preserveAspectRatio="xMidYMin" tabindex="0">`+"\n<style>%s</style>\n", flameWidth, height, flameStyle)
	fmt.Fprintf(b, `<rect class="ground" width="%g" height="%g"/><text class="head" x="8" y="20">%s</text>`+"\n", flameWidth, height, html.EscapeString(f.title))
	d.legend()
	fmt.Fprintf(b, `<text class="about" x="8" y="%g">Click a function to zoom in, or the top row to zoom out. Type to search; press Esc to clear.</text>`+"\n<g class=\"frames\">\n", flameHead-9)
	d.draw(f.root, 0, 0)
	fmt.Fprintf(b, "</g>\n<script><![CDATA[\n%s]]></script>\n</svg>\n", flameScript)
	return b.Flush()
}

// flameDrawing writes the parts of a graph. What fails is seen when w is flushed.
type flameDrawing struct {
	w *bufio.Writer
	f *Flame
}

func (d flameDrawing) width(n *flameNode) float64 {
	return flameWidth * float64(n.time) / float64(d.f.root.time)
}

// depth is the number of rows that a function and what it called take.
func (d flameDrawing) depth(n *flameNode, rows int) int {
	deepest := rows
	for _, c := range n.children {
		if d.width(c) >= flameLeast {
			deepest = max(deepest, d.depth(c, rows+1))
		}
	}
	return deepest
}

// draw draws a function and below it, from the left, what it called. Callers come before what they called.
func (d flameDrawing) draw(n *flameNode, x float64, row int) {
	width, y := d.width(n), flameHead+float64(row)*flameRow
	fmt.Fprintf(d.w, `<g><title>%s`+"\n%s</title>", html.EscapeString(n.name), d.about(n))
	fmt.Fprintf(d.w, `<rect x="%s" y="%g" width="%s" height="%g" fill="%s"/>`, short2(x), y, short2(width), flameRow-1, colour(n.kind, n.name))
	if text := fitting(n.name, width); text != "" {
		fmt.Fprintf(d.w, `<text x="%s" y="%g">%s</text>`, short2(x+3), y+flameRow-5, html.EscapeString(text))
	}
	fmt.Fprint(d.w, "</g>\n")
	for _, c := range n.sorted() {
		if d.width(c) >= flameLeast {
			d.draw(c, x, row+1)
		}
		x += d.width(c)
	}
}

// about says how much time a function took.
func (d flameDrawing) about(n *flameNode) string {
	text := fmt.Sprintf("%s, %s", brief(int64(n.time)), d.percent(n.time))
	if n.own > 0 && n.own < n.time {
		text += fmt.Sprintf("; self %s, %s", brief(int64(n.own)), d.percent(n.own))
	}
	return text
}

func (d flameDrawing) percent(t time.Duration) string {
	return fmt.Sprintf("%.1f %%", 100*float64(t)/float64(d.f.root.time))
}

// legend says what the colours are, and how much time was spent in functions of each.
func (d flameDrawing) legend() {
	var own [flameKinds]time.Duration
	var add func(n *flameNode)
	add = func(n *flameNode) {
		own[n.kind] += n.own
		for _, c := range n.children {
			add(c)
		}
	}
	add(d.f.root)
	x := flameWidth - 8
	for kind := flameKinds - 1; kind > kindProcess; kind-- {
		text := flameColours[kind].name
		if !d.f.waits { // these all end in the kernel
			text += " " + d.percent(own[kind])
		}
		x -= float64(len(text)) * flameCharWidth
		fmt.Fprintf(d.w, `<text x="%g" y="20">%s</text>`, x, text)
		x -= 16
		fmt.Fprintf(d.w, `<rect x="%g" y="10" width="12" height="12" fill="%s"/>`+"\n", x, colour(kind, ""))
		x -= 14
	}
}

// fitting is as much of a name as has room in a width, the end of "client.(*Client).put" rather than
// its beginning; "" when that says nothing. flame.js does the same.
func fitting(name string, width float64) string {
	const least = 3
	room := int((width - 6) / flameCharWidth)
	if room < least {
		return ""
	}
	for utf8.RuneCountInString(name) > room {
		_, rest, ok := strings.Cut(name, ".")
		if !ok || unnamed.MatchString(rest) {
			return string([]rune(name)[:room-1]) + "…"
		}
		name = rest
	}
	return name
}

// unnamed are the functions for which Go has made up a name: it says nothing without that of the one around it.
var unnamed = regexp.MustCompile(`^(func|gowrap|deferwrap)?\d`)

// short2 is a number with at most two decimals.
func short2(v float64) string { return strconv.FormatFloat(round2(v), 'f', -1, 64) }
