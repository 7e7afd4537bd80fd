package main

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"

	"google.golang.org/protobuf/reflect/protoreflect"
)

// property is a member of a JSON object, and a field of its Go type.
type property struct {
	form

	name      string
	omitEmpty bool
	// embedded, unless nil, is a body whose properties replace this one in JSON.
	embedded *body
	// field is the Go name of the protobuf field. It is empty if the conversion reads or writes none.
	field string
	// optional is set if that field is a pointer to a scalar.
	optional bool
	// value is the Go expression for an extra, and parameter says that the conversion has a parameter of that name.
	value     string
	parameter bool
}

// options are the content of a field's trailing comment. The package comment describes them.
type options struct {
	Name                            string
	OmitEmpty, Text, Inline, Manual bool
	Limits                          limits `yaml:",inline"`
}

// optionsOf parses a field's trailing comment. It is the inside of a YAML mapping, in which a lone key means true.
func optionsOf(field protoreflect.FieldDescriptor) (options, error) {
	var o options
	comment := strings.TrimSpace(field.ParentFile().SourceLocations().ByDescriptor(field).TrailingComments)
	if comment == "" {
		return o, nil
	}
	list, ok := strings.CutPrefix(comment, "JSON:")
	if !ok {
		return o, errors.New(`a trailing comment must start with "JSON:"; put a description before the field`)
	}
	items := strings.Split(list, ",")
	for i, item := range items {
		if !strings.Contains(item, ":") {
			items[i] += ": true"
		}
	}
	err := decodeStrictly("{"+strings.Join(items, ",")+"}", &o)
	return o, err
}

// propertyOf returns the property for a field of a request or a response.
func propertyOf(field protoreflect.FieldDescriptor, request bool, bodies []*body) (*property, error) {
	o, err := optionsOf(field)
	if err != nil {
		return nil, err
	}
	p := &property{name: cmp.Or(o.Name, string(field.Name())), field: exported(string(field.Name()))}
	if field.Message() == nil {
		p.form, err = valueForm(field, request, o.Text)
	} else {
		err = p.nest(field, o.Inline, bodies)
	}
	if err != nil {
		return nil, err
	}
	if o.Manual {
		p.goType, p.field = "*"+p.goType, ""
	}
	pointer := strings.HasPrefix(p.goType, "*")
	p.optional = pointer && field.HasOptionalKeyword()
	p.omitEmpty = !request && (o.OmitEmpty || pointer)
	p.schema.Limits, p.schema.Description = o.Limits, commentOf(field)
	return p, nil
}

// nest makes p the property of a field whose type is a message.
func (p *property) nest(field protoreflect.FieldDescriptor, inline bool, bodies []*body) error {
	name := string(field.Message().Name())
	i := slices.IndexFunc(bodies, func(b *body) bool { return b.Message == name })
	if i < 0 {
		return fmt.Errorf("the message %s has no body; add one to %s", name, bodiesFile)
	}
	var err error
	p.form, err = messageForm(field, bodies[i], inline)
	if inline {
		p.embedded = bodies[i]
	}
	return err
}

// extraProperty returns the property for an extra.
func extraProperty(e *extra, bodies []*body) (*property, error) {
	if e.Embed != "" {
		i := slices.IndexFunc(bodies, func(b *body) bool { return b.Schema == e.Embed })
		if i < 0 {
			return nil, fmt.Errorf("an extra embeds the unknown body %s", e.Embed)
		}
		return &property{goType: "*" + bodies[i].goName(), name: e.Embed, embedded: bodies[i]}, nil
	}
	for _, scalar := range scalars {
		if scalar.schema.Type == e.Schema.Type && scalar.schema.Format == e.Schema.Format {
			return &property{
				goType: scalar.goType, schema: e.Schema, name: e.Name, omitEmpty: e.OmitEmpty,
				value: cmp.Or(e.Value, unexported(exported(e.Name))), parameter: e.Value == "",
			}, nil
		}
	}
	return nil, fmt.Errorf("the extra %s must be a string, a boolean, or an integer with a format", e.Name)
}

// goName returns the name of the property's Go field. The decoder of requests relies on its being the JSON name in camel case.
func (p *property) goName() string {
	if p.embedded != nil {
		return p.embedded.goName()
	}
	return exported(p.name)
}

// exported turns lock_key into LockKey.
func exported(name string) string {
	var result strings.Builder
	for word := range strings.FieldsFuncSeq(name, func(r rune) bool { return r == '_' }) {
		result.WriteString(strings.ToUpper(word[:1]) + word[1:])
	}
	return result.String()
}

// unexported turns LockKey into lockKey.
func unexported(name string) string { return strings.ToLower(name[:1]) + name[1:] }
