package cfs

import (
	"context"
	"errors"
	"io/fs"
	"net"
	"os"
	"slices"
	"strings"
)

// Error returns "operation: cause", without the call chain.
//
// If errors are nested, it prints the outermost operation, then each inner operation that names a
// new object (a path, address, number or flag). The innermost operation is also printed if it names
// no object, because the cause may refer to it. Operations, paths and addresses are not repeated.
//
// The cause must be complete without the kind, whose text appears only if there is no cause.
// Corrupt and BadRequest are the exceptions: their causes come from decoders and follow the kind.
func (e *Error) Error() string {
	var ops opList
	for {
		inner, nested := e.Err.(*Error)
		ops.add(e.Op, !nested || inner.Op == "")
		if !nested {
			return strings.Join(append(ops, e.cause(ops)), ": ")
		}
		e = inner
	}
}

// cause returns the text of an Error that does not directly wrap another one.
func (e *Error) cause(ops opList) string {
	switch {
	case e.Err == nil:
		return e.Kind.Error()
	case e.Err == context.DeadlineExceeded:
		return Timeout.Error()
	case e.Err == context.Canceled:
		return Canceled.Error()
	}
	text := ops.trim(e.Err)
	if (e.Kind == Corrupt || e.Kind == BadRequest) && !classified(e.Err) {
		return e.Kind.Error() + ": " + text
	}
	return text
}

// classified reports whether err has a kind of its own.
func classified(err error) bool {
	_, isError := errors.AsType[*Error](err)
	_, isKind := errors.AsType[Kind](err)
	return isError || isKind
}

// opList holds the operations that an error message shows, outermost first.
type opList []string

// add appends op if it tells the reader something new.
func (l *opList) add(op string, innermost bool) {
	if op == "" || l.mentions(op) {
		return
	}
	if last := len(*l) - 1; last >= 0 && strings.HasPrefix(op, (*l)[last]+" ") {
		(*l)[last] = op // the same operation, with more detail
		return
	}
	objects := objectsOf(op)
	newObject := slices.ContainsFunc(objects, func(o string) bool { return !l.mentions(o) })
	if len(*l) == 0 || newObject || innermost && len(objects) == 0 {
		*l = append(*l, op)
	}
}

// mentions reports whether an operation contains phrase as whole words.
func (l opList) mentions(phrase string) bool {
	return slices.ContainsFunc(l, func(op string) bool {
		op = " " + op + " "
		return strings.Contains(op, " "+phrase+" ") || strings.Contains(op, " unix:"+phrase+" ")
	})
}

// trim returns the text of err without the path, address or operation that l already shows.
func (l opList) trim(err error) string {
	text := err.Error()
	if pe, ok := errors.AsType[*fs.PathError](err); ok && l.mentions(pe.Path) {
		text = strings.Replace(text, pe.Error(), pe.Err.Error(), 1)
	}
	if oe, ok := errors.AsType[*net.OpError](err); ok && oe.Addr != nil && l.mentions(oe.Addr.String()) {
		cause := oe.Err
		if se, ok := cause.(*os.SyscallError); ok {
			cause = se.Err
		}
		text = strings.Replace(text, oe.Error(), cause.Error(), 1)
	}
	// An error that crossed the wire or was formatted is only text.
	for {
		op, rest, ok := strings.Cut(text, ": ")
		if !ok || !l.mentions(op) {
			return text
		}
		text = rest
	}
}

// objectsOf returns the paths, addresses, IDs, flags and quoted names in op. A plain number is
// returned with the word before it, so that "node 2" differs from "inode 2".
func objectsOf(op string) []string {
	var objects []string
	words := strings.Fields(op)
	for i, w := range words {
		switch {
		case i > 0 && strings.Trim(w, "0123456789") == "":
			objects = append(objects, words[i-1]+" "+w)
		case strings.ContainsAny(w, `0123456789/."`) || strings.HasPrefix(w, "--"):
			objects = append(objects, w)
		}
	}
	return objects
}
