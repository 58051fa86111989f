package compat

import (
	"fmt"
	"go/types"
	"slices"
	"strings"
)

func packageName(pkg *types.Package) string { return strings.TrimPrefix(pkg.Path(), module) }

func objectName(obj types.Object) string { return packageName(obj.Pkg()) + "." + obj.Name() }

// inModule reports whether this module declares obj.
func inModule(obj types.Object) bool {
	return obj.Pkg() != nil && strings.HasPrefix(obj.Pkg().Path(), module)
}

// apiLister describes exported declarations as text that does not depend on the Go version, on
// parameter names or on the package that declares an aliased type.
type apiLister struct {
	typeNames map[*types.TypeName]string // the name under which each defined type is printed
	items     []string
}

// listAPI returns one item for each exported name, field and method of pkgs. A type with several
// exported names is printed under the one that comes first in listed, so a type keeps its name when
// it moves behind an alias.
func listAPI(pkgs []*types.Package, listed []string) []string {
	objects := map[string]types.Object{}
	var names []string
	for _, pkg := range pkgs {
		for _, name := range pkg.Scope().Names() {
			if obj := pkg.Scope().Lookup(name); obj.Exported() {
				objects[objectName(obj)] = obj
				names = append(names, objectName(obj))
				// An internal type keeps its listed name when it gains a public alias.
				if t, ok := types.Unalias(obj.Type()).(*types.Named); ok && inModule(t.Obj()) {
					objects[objectName(t.Obj())] = t.Obj()
				}
			}
		}
	}
	slices.Sort(names)
	l := &apiLister{typeNames: map[*types.TypeName]string{}}
	for _, name := range slices.Concat(listed, names) {
		if obj, ok := objects[name].(*types.TypeName); ok {
			if t, ok := types.Unalias(obj.Type()).(*types.Named); ok && l.typeNames[t.Obj()] == "" {
				l.typeNames[t.Obj()] = name
			}
		}
	}
	for _, name := range names {
		switch obj := objects[name].(type) {
		case *types.Const:
			l.add(name, "const "+l.format(obj.Type()))
		case *types.Var:
			l.add(name, "var "+l.format(obj.Type()))
		case *types.Func:
			l.add(name, l.format(obj.Type()))
		case *types.TypeName:
			l.addType(name, types.Unalias(obj.Type()))
		}
	}
	return l.items
}

func (l *apiLister) add(name, description string) {
	l.items = append(l.items, name+": "+description)
}

func (l *apiLister) addType(name string, t types.Type) {
	head := "type "
	if named, ok := t.(*types.Named); ok && named.TypeParams() != nil {
		head = "type" + l.formatTypeParams(named.TypeParams()) + " "
	}
	if s, ok := t.Underlying().(*types.Struct); ok {
		l.add(name, head+"struct")
		transparent := true
		for f := range s.Fields() {
			if transparent = transparent && f.Exported(); f.Exported() {
				l.add(name+"."+f.Name(), "field "+l.format(f.Type()))
			}
		}
		// A struct with private state may gain any field.
		if transparent && types.Comparable(s) {
			l.add(name+" ==", "comparable")
		}
	} else {
		l.add(name, head+l.format(t.Underlying()))
	}
	if types.IsInterface(t) {
		return
	}
	for receiver, t := range map[string]types.Type{name: t, "(*" + name + ")": types.NewPointer(t)} {
		for m := range types.NewMethodSet(t).Methods() {
			// Methods promoted from other modules change with their versions.
			if m.Obj().Exported() && inModule(m.Obj()) {
				l.add(receiver+"."+m.Obj().Name(), l.format(m.Type()))
			}
		}
	}
}

func (l *apiLister) format(t types.Type) string {
	switch t := t.(type) {
	case *types.Alias:
		// Another module may move its own types behind aliases.
		if t.Obj().Pkg() != nil && !inModule(t.Obj()) {
			return objectName(t.Obj())
		}
		return l.format(types.Unalias(t))
	case *types.Named:
		return l.formatNamed(t)
	case *types.Basic:
		return types.Typ[t.Kind()].String() // byte is uint8
	case *types.TypeParam:
		return fmt.Sprintf("$%d", t.Index())
	case *types.Pointer:
		return "*" + l.format(t.Elem())
	case *types.Slice:
		return "[]" + l.format(t.Elem())
	case *types.Array:
		return fmt.Sprintf("[%d]%s", t.Len(), l.format(t.Elem()))
	case *types.Map:
		return "map[" + l.format(t.Key()) + "]" + l.format(t.Elem())
	case *types.Chan:
		dirs := map[types.ChanDir]string{
			types.SendRecv: "chan ", types.SendOnly: "chan<- ", types.RecvOnly: "<-chan "}
		return dirs[t.Dir()] + l.format(t.Elem())
	case *types.Signature:
		return "func" + l.formatSignature(t)
	case *types.Interface:
		if t.IsMethodSet() {
			var methods []string
			for m := range t.Methods() {
				methods = append(methods, m.Name()+l.formatSignature(m.Signature()))
			}
			slices.Sort(methods)
			return "interface{" + strings.Join(methods, "; ") + "}"
		}
	}
	return types.TypeString(t, packageName)
}

func (l *apiLister) formatNamed(t *types.Named) string {
	name := l.typeNames[t.Obj()]
	switch {
	case t.Obj().Pkg() == nil:
		return t.Obj().Name()
	case name == "" && !t.Obj().Exported():
		return "unexported"
	case name == "":
		name = objectName(t.Obj())
	}
	for arg := range t.TypeArgs().Types() {
		name += "[" + l.format(arg) + "]"
	}
	return name
}

func (l *apiLister) formatTypeParams(params *types.TypeParamList) string {
	var text string
	for p := range params.TypeParams() {
		text += "[" + l.format(p.Constraint()) + "]"
	}
	return text
}

func (l *apiLister) formatSignature(s *types.Signature) string {
	formatAll := func(tuple *types.Tuple) (list []string) {
		for v := range tuple.Variables() {
			list = append(list, l.format(v.Type()))
		}
		return list
	}
	params := formatAll(s.Params())
	if last := len(params) - 1; s.Variadic() {
		params[last] = "..." + strings.TrimPrefix(params[last], "[]")
	}
	text := l.formatTypeParams(s.TypeParams()) + "(" + strings.Join(params, ", ") + ")"
	if s.Results().Len() > 0 {
		text += " (" + strings.Join(formatAll(s.Results()), ", ") + ")"
	}
	return text
}
