package xdr

import (
	"bytes"
	"testing"
)

func TestEncoding(t *testing.T) {
	var w Writer
	at := w.Placeholder()
	w.Uint64(2)
	w.Bool(true)
	w.String("\xc3")
	copy(w.BeginOpaque(16), "abcdefgh")
	w.EndOpaque(5)
	w.SetUint32(at, 1)
	want := "\x00\x00\x00\x01" + "\x00\x00\x00\x00\x00\x00\x00\x02" + "\x00\x00\x00\x01" +
		"\x00\x00\x00\x01\xc3\x00\x00\x00" + "\x00\x00\x00\x05abcde\x00\x00\x00"
	if string(w.B) != want {
		t.Fatalf("encoded %q, want %q", w.B, want)
	}
	r := NewReader(w.B)
	if r.Uint32() != 1 || r.Uint64() != 2 || !r.Bool() || r.String(1) != "\xc3" || r.String(5) != "abcde" {
		t.Error("the decoded values differ")
	}
	if r.Err() != nil || len(r.Rest()) != 0 {
		t.Errorf("error %v with %d bytes left", r.Err(), len(r.Rest()))
	}
}

func TestMalformed(t *testing.T) {
	for name, c := range map[string]struct {
		input string
		read  func(*Reader)
	}{
		"short integer":   {"\x00\x00\x00", func(r *Reader) { r.Uint32() }},
		"boolean 2":       {"\x00\x00\x00\x02", func(r *Reader) { r.Bool() }},
		"missing padding": {"\x00\x00\x00\x01a", func(r *Reader) { r.Opaque(8) }},
		"above the limit": {"\x00\x00\x00\x04abcd", func(r *Reader) { r.Opaque(3) }},
		"huge length":     {"\xff\xff\xff\xffabcd", func(r *Reader) { r.Opaque(1 << 30) }},
		"huge count":      {"\x00\x00\x00\x02abcd", func(r *Reader) { r.Count(100) }},
	} {
		r := NewReader([]byte(c.input))
		if c.read(&r); r.Err() == nil || r.Uint32() != 0 {
			t.Errorf("%s: accepted", name)
		}
	}
}

func FuzzOpaque(f *testing.F) {
	f.Add([]byte("\x00\x00\x00\x01a\x00\x00\x00rest"))
	f.Fuzz(func(t *testing.T, input []byte) {
		r := NewReader(input)
		p := r.Opaque(64)
		if r.Err() != nil {
			return
		}
		var w Writer
		w.Opaque(p)
		if len(p) > 64 || w.Len()+len(r.Rest()) != len(input) || !bytes.HasPrefix(input, w.B[:4+len(p)]) {
			t.Errorf("decoded %q from %q", p, input)
		}
	})
}
