package api

import (
	"reflect"
	"testing"
	"time"

	"google.golang.org/protobuf/reflect/protoreflect"

	latchkeyv1 "github.com/latchkey-db/latchkey/api/latchkey/v1"
	"github.com/latchkey-db/latchkey/lock"
)

func TestEveryFieldOfAnAcquireIsConverted(t *testing.T) {
	samples := map[string]any{
		"string": "x", "bytes": []byte("x"), "bool": true, "int32": int32(1), "int64": int64(1), "enum": protoreflect.EnumNumber(1),
	}
	fields := new(latchkeyv1.AcquireRequest).ProtoReflect().Descriptor().Fields()
	for i := range fields.Len() {
		field := fields.Get(i)
		if field.Name() == "keys" { // AcquireAll takes them beside the request
			continue
		}
		r := new(latchkeyv1.AcquireRequest)
		r.ProtoReflect().Set(field, protoreflect.ValueOf(samples[field.Kind().String()]))
		req, err := lockRequestOf(r)
		check(t, err)
		if reflect.ValueOf(*req).IsZero() {
			t.Errorf("lockRequestOf ignores %s", field.Name())
		}
	}
}

func TestEveryFieldOfAGrantIsConverted(t *testing.T) {
	var g lock.Grant
	fillScalars(reflect.ValueOf(&g).Elem())
	m := grantMessage(&g).ProtoReflect()
	fields := m.Descriptor().Fields()
	for i := range fields.Len() {
		if field := fields.Get(i); !m.Has(field) {
			t.Errorf("grantMessage does not set %s", field.Name())
		}
	}
}

// fillScalars sets the exported strings, booleans and integers of a struct to values other than zero.
func fillScalars(v reflect.Value) {
	for _, f := range reflect.VisibleFields(v.Type()) {
		switch field := v.FieldByIndex(f.Index); {
		case !field.CanSet():
		case field.CanInt():
			field.SetInt(int64(time.Second)) // a duration must survive its conversion to milliseconds
		case field.Kind() == reflect.String:
			field.SetString("x")
		case field.Kind() == reflect.Bool:
			field.SetBool(true)
		}
	}
}
