package main

import (
	"cmp"
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/bufbuild/protocompile"
	"go.yaml.in/yaml/v3"
	"google.golang.org/protobuf/reflect/protoreflect"
)

// declaration is a body in bodies.yaml.
type declaration struct {
	// Schema is the body's name in the OpenAPI file, and Message the name of its protobuf message.
	Schema, Message string
	// Description replaces the message's comment.
	Description string
	// Except names the fields of the message that the body lacks.
	Except []string
	// Extras are the properties of a response that its message lacks.
	Extras []extra
	// Finish makes the conversion of a response call the hand-written method finish.
	Finish bool
}

// extra is a property that only JSON has. The conversion takes it as a parameter, unless it has Value or Embed.
type extra struct {
	Name   string
	Schema schema `yaml:",inline"`
	// After names the preceding property. By default the extra comes first.
	After     string
	OmitEmpty bool
	// Value is a Go constant.
	Value string
	// Embed names a response whose properties the body may have too. The caller of the conversion sets it.
	Embed string
}

// body is a JSON object.
type body struct {
	declaration

	request    bool
	properties []*property
}

// load reads the declarations of the bodies, and fills them with the fields of their messages.
func load(ctx context.Context, root string) (requests, responses []*body, err error) {
	compiler := protocompile.Compiler{
		Resolver:       &protocompile.SourceResolver{ImportPaths: []string{root}},
		SourceInfoMode: protocompile.SourceInfoStandard,
	}
	files, err := compiler.Compile(ctx, protoFile)
	if err != nil {
		return nil, nil, err
	}
	text, err := os.ReadFile(filepath.Join(root, bodiesFile))
	if err != nil {
		return nil, nil, err
	}
	var declared struct{ Requests, Responses []declaration }
	if err := decodeStrictly(string(text), &declared); err != nil {
		return nil, nil, fmt.Errorf("read %s: %w", bodiesFile, err)
	}
	requests, err = bodiesOf(files[0], declared.Requests, true)
	if err != nil {
		return nil, nil, err
	}
	responses, err = bodiesOf(files[0], declared.Responses, false)
	return requests, responses, err
}

// decodeStrictly decodes YAML, and rejects unknown keys.
func decodeStrictly(text string, into any) error {
	decoder := yaml.NewDecoder(strings.NewReader(text))
	decoder.KnownFields(true)
	return decoder.Decode(into)
}

// bodiesOf builds either the requests or the responses. They can refer only to each other.
func bodiesOf(file protoreflect.FileDescriptor, declared []declaration, request bool) ([]*body, error) {
	bodies := make([]*body, len(declared))
	for i, d := range declared {
		bodies[i] = &body{declaration: d, request: request}
	}
	for _, b := range bodies {
		if err := b.addFields(file, bodies); err != nil {
			return nil, fmt.Errorf("build body %s: %w", b.Schema, err)
		}
		if err := b.addExtras(bodies); err != nil {
			return nil, fmt.Errorf("build body %s: %w", b.Schema, err)
		}
	}
	return bodies, nil
}

func (b *body) addFields(file protoreflect.FileDescriptor, bodies []*body) error {
	message := file.Messages().ByName(protoreflect.Name(b.Message))
	if message == nil {
		return fmt.Errorf("%s has no message %s", protoFile, b.Message)
	}
	b.Description = cmp.Or(b.Description, commentOf(message))
	for i := range message.Fields().Len() {
		field := message.Fields().Get(i)
		if slices.Contains(b.Except, string(field.Name())) {
			continue
		}
		p, err := propertyOf(field, b.request, bodies)
		if err != nil {
			return fmt.Errorf("field %s: %w", field.FullName(), err)
		}
		b.properties = append(b.properties, p)
	}
	return nil
}

func (b *body) addExtras(bodies []*body) error {
	for _, e := range b.Extras {
		previous := slices.IndexFunc(b.properties, func(p *property) bool { return p.name == e.After })
		if e.After != "" && previous < 0 {
			return fmt.Errorf("an extra follows the unknown property %s", e.After)
		}
		p, err := extraProperty(&e, bodies)
		if err != nil {
			return err
		}
		b.properties = slices.Insert(b.properties, previous+1, p)
	}
	return nil
}

// members returns the properties as JSON has them: with those of embedded bodies in their places.
func (b *body) members() []*property {
	var members []*property
	for _, p := range b.properties {
		if p.embedded != nil {
			members = append(members, p.embedded.members()...)
		} else {
			members = append(members, p)
		}
	}
	return members
}

// goName returns the name of the body's Go type.
func (b *body) goName() string {
	if b.request {
		return unexported(b.Schema) + "JSON"
	}
	return b.Schema
}

// commentOf returns the comment before a declaration as one line.
func commentOf(d protoreflect.Descriptor) string {
	comment := d.ParentFile().SourceLocations().ByDescriptor(d).LeadingComments
	return strings.Join(strings.Fields(comment), " ")
}
