package clitest

import (
	"cmp"
	"encoding"
	"reflect"
	"slices"
	"strings"
)

// listFields returns an item with the JSON type of doc and of every field below it. In a path,
// "[]" stands for the elements of an array and "*" for the keys of a map.
func listFields(path string, doc any) []string {
	object, ok := doc.(map[string]any)
	if !ok {
		return typeFields(path, reflect.TypeOf(doc), "", nil)
	}
	items := []string{path + ": object"}
	for key, value := range object {
		items = append(items, listFields(path+"."+key, value)...)
	}
	return items
}

// typeFields is listFields for a type. It appends note to the type's own item. A struct that
// is among its own parents is listed as "any", because its fields are already listed.
func typeFields(path string, t reflect.Type, note string, parents []reflect.Type) []string {
	item := func(jsonType string) []string { return []string{path + ": " + jsonType + note} }
	switch kind := t.Kind(); {
	case kind == reflect.Pointer:
		return typeFields(path, t.Elem(), note, parents)
	case kind == reflect.String, t == reflect.TypeFor[[]byte](),
		reflect.PointerTo(t).Implements(reflect.TypeFor[encoding.TextMarshaler]()):
		return item("string")
	case kind == reflect.Bool:
		return item("boolean")
	case kind >= reflect.Int && kind <= reflect.Float64:
		return item("number")
	case kind == reflect.Slice, kind == reflect.Array:
		return append(item("array"), typeFields(path+"[]", t.Elem(), "", parents)...)
	case kind == reflect.Map:
		return append(item("object"), typeFields(path+".*", t.Elem(), " optional", parents)...)
	case kind == reflect.Struct && !slices.Contains(parents, t):
		return append(item("object"), structFields(path, t, append(parents, t))...)
	}
	return item("any")
}

// structFields lists the fields of a struct under the names that encoding/json gives them.
func structFields(path string, t reflect.Type, parents []reflect.Type) []string {
	var items []string
	for f := range t.Fields() {
		name, options, _ := strings.Cut(f.Tag.Get("json"), ",")
		typ, note := f.Type, ""
		if strings.Contains(options, "omit") {
			note = " optional"
		}
		if strings.Contains(options, "string") {
			typ = reflect.TypeFor[string]()
		}
		if typ.Kind() == reflect.Pointer {
			typ = typ.Elem()
		}
		switch {
		case f.Anonymous && name == "" && typ.Kind() == reflect.Struct:
			items = append(items, structFields(path, typ, parents)...)
		case f.IsExported() && name != "-":
			items = append(items, typeFields(path+"."+cmp.Or(name, f.Name), typ, note, parents)...)
		}
	}
	return items
}
