package s3

import (
	"reflect"
	"strings"
)

// cloneStrings replaces every string that can be reached from the exported fields of *in with a
// copy. The strings of a request point into buffers that the next request overwrites, and the
// client keeps names in its caches. It does not follow interfaces, such as a body.
func cloneStrings[T any](in *T) { cloneValue(reflect.ValueOf(in).Elem()) }

func cloneValue(v reflect.Value) {
	if !v.CanSet() || v.IsZero() {
		return
	}
	switch v.Kind() {
	case reflect.String:
		v.SetString(strings.Clone(v.String()))
	case reflect.Pointer:
		cloneValue(v.Elem())
	case reflect.Struct:
		for i := range v.NumField() {
			cloneValue(v.Field(i))
		}
	case reflect.Slice:
		for i := 0; i < v.Len() && v.Type().Elem().Kind() != reflect.Uint8; i++ {
			cloneValue(v.Index(i))
		}
	case reflect.Map:
		if old, ok := v.Interface().(map[string]string); ok {
			m := make(map[string]string, len(old))
			for key, value := range old {
				m[strings.Clone(key)] = strings.Clone(value)
			}
			v.Set(reflect.ValueOf(m))
		}
	}
}
