package main

import (
	"errors"
	"strings"

	"google.golang.org/protobuf/reflect/protoreflect"
)

// form is how JSON represents a protobuf type.
type form struct {
	goType string
	schema schema
	// convert is a format for the Go expression that converts a value: to protobuf in a request, and from protobuf in a
	// response. It is empty if both have the same type. The functions that it calls are hand-written.
	convert string
	// fallible is set if that expression also returns an error.
	fallible bool
}

var errUnsupported = errors.New("the type has no JSON form; add one to tools/jsongen/form.go")

// scalars are the types that need no conversion, by their protobuf names.
var scalars = map[string]form{
	"string": {goType: "string", schema: schema{Type: "string"}},
	"bool":   {goType: "bool", schema: schema{Type: "boolean"}},
	"int32":  {goType: "int32", schema: schema{Type: "integer", Format: "int32"}},
	"int64":  {goType: "int64", schema: schema{Type: "integer", Format: "int64"}},
}

// valueForm returns the form of a field whose type is not a message. text says that bytes are text.
func valueForm(field protoreflect.FieldDescriptor, request, text bool) (form, error) {
	if oneof := field.ContainingOneof(); oneof != nil && !oneof.IsSynthetic() {
		return form{}, errUnsupported
	}
	if field.Name() == "session_id" || field.Enum() != nil || field.Kind() == protoreflect.BytesKind {
		return stringForm(field, request, text)
	}
	f, ok := scalars[field.Kind().String()]
	switch {
	case !ok, field.IsList() && f.goType != "string":
		return form{}, errUnsupported
	case field.IsList():
		f.goType, f.schema = "[]"+f.goType, arrayOf(f.schema)
		if !request {
			f.convert = "append([]string{}, %s...)" // nil would encode as null
		}
	case field.HasOptionalKeyword():
		f.goType = "*" + f.goType
	}
	return f, nil
}

// stringForm returns the form of a session ID, an enum or bytes, all of which JSON represents as strings.
func stringForm(field protoreflect.FieldDescriptor, request, text bool) (form, error) {
	f := scalars["string"]
	enum, bytes := field.Enum(), field.Kind() == protoreflect.BytesKind
	if enum != nil {
		f.schema.Enum = namesOf(enum)
	}
	switch {
	case bytes && request && text && field.HasOptionalKeyword():
		f.goType, f.convert = "*string", "optionalBytes(%s)"
	case field.IsList(), field.HasOptionalKeyword(), bytes && request:
		return form{}, errUnsupported
	case bytes && text:
		f.convert = "textOf(%s)"
	case bytes:
		f.convert, f.schema.ContentEncoding = "base64Of(%s)", "base64"
	case enum != nil && request:
		f.convert, f.fallible = "parse"+string(enum.Name())+"(%s)", true
	case enum != nil:
		f.convert = "enumName(%s)"
	case request:
		f.convert, f.fallible = "parseSessionID(%s)", true
	default:
		f.convert = "sessionName(%s)"
	}
	return f, nil
}

// namesOf returns the JSON names of an enum's values. The zero value has none.
func namesOf(enum protoreflect.EnumDescriptor) []string {
	var names []string
	for i := range enum.Values().Len() {
		if value := enum.Values().Get(i); value.Number() != 0 {
			names = append(names, strings.ToLower(string(value.Name())))
		}
	}
	return names
}

// messageForm returns the form of a field whose message has the given body.
func messageForm(field protoreflect.FieldDescriptor, of *body, inline bool) (form, error) {
	name, ref := of.goName(), schema{Ref: "#/components/schemas/" + of.Schema}
	switch {
	case field.ContainingOneof() != nil, inline && field.IsList(), of.request && !field.IsList():
		return form{}, errUnsupported
	case of.request:
		return form{goType: "[]" + name, schema: arrayOf(ref), convert: "messagesOf(%s, (*" + name + ").message)", fallible: true}, nil
	case field.IsList():
		return form{goType: "[]" + name, schema: arrayOf(ref), convert: "listOf(%s, " + name + "Of)"}, nil
	case inline:
		return form{goType: name, convert: name + "Of(%s)"}, nil
	default:
		return form{goType: "*" + name, schema: ref, convert: "optionalOf(%s, " + name + "Of)"}, nil
	}
}
