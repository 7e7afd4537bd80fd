package main

import (
	"bytes"
	"fmt"
	"slices"

	"go.yaml.in/yaml/v3"
)

const (
	// indent is the indentation of a schema's name in the OpenAPI file.
	indent = "    "
	// marker separates the hand-written part of that file from the generated schemas.
	marker = indent + "# The rest is generated from " + protoFile + ": go generate ./api/latchkey/v1\n"
)

// schema is the OpenAPI schema of a property.
type schema struct {
	Ref             string   `yaml:"$ref,omitempty"`
	Type            string   `yaml:"type,omitempty"`
	Format          string   `yaml:"format,omitempty"`
	ContentEncoding string   `yaml:"contentEncoding,omitempty"`
	Enum            []string `yaml:"enum,omitempty"`
	Items           *schema  `yaml:"items,omitempty"`
	Limits          limits   `yaml:",inline"`
	Description     string   `yaml:"description,omitempty"`
}

// limits are the keywords that a field's options can add to its schema.
type limits struct {
	Minimum   *int64 `yaml:"minimum,omitempty"`
	Maximum   *int64 `yaml:"maximum,omitempty"`
	MaxLength *int64 `yaml:"maxLength,omitempty"`
	MaxItems  *int64 `yaml:"maxItems,omitempty"`
	Default   any    `yaml:"default,omitempty"`
}

// object is the OpenAPI schema of a body.
type object struct {
	Type                 string `yaml:"type"`
	Description          string `yaml:"description,omitempty"`
	AdditionalProperties *bool  `yaml:"additionalProperties,omitempty"`
	// Properties is a node because a map would lose their order.
	Properties *yaml.Node `yaml:"properties"`
}

func arrayOf(items schema) schema { return schema{Type: "array", Items: &items} }

// replaceSchemas returns the OpenAPI document with the schemas of the bodies after its marker.
func replaceSchemas(document []byte, requests, responses []*body) ([]byte, error) {
	head, _, ok := bytes.Cut(document, []byte(marker))
	if !ok {
		return nil, fmt.Errorf("the file lacks the line %q", marker)
	}
	result := slices.Concat(head, []byte(marker))
	for _, b := range slices.Concat(requests, responses) {
		text, err := encodeSchema(b)
		if err != nil {
			return nil, fmt.Errorf("encode schema %s: %w", b.Schema, err)
		}
		for line := range bytes.Lines(text) {
			result = append(result, indent...)
			result = append(result, line...)
		}
	}
	return result, nil
}

// encodeSchema returns the name and the schema of a body as YAML, with one line for each property.
func encodeSchema(b *body) ([]byte, error) {
	o := object{Type: "object", Description: b.Description, Properties: &yaml.Node{Kind: yaml.MappingNode}}
	if b.request {
		o.AdditionalProperties = new(false)
	}
	seen := map[string]bool{}
	for _, p := range b.members() {
		// encoding/json would silently drop one of the two.
		if seen[p.name] {
			return nil, fmt.Errorf("two properties are named %s; rename one, or list it under except in %s", p.name, bodiesFile)
		}
		seen[p.name] = true
		value := new(yaml.Node)
		if err := value.Encode(p.schema); err != nil {
			return nil, err
		}
		value.Style = yaml.FlowStyle
		o.Properties.Content = append(o.Properties.Content, &yaml.Node{Kind: yaml.ScalarNode, Value: p.name}, value)
	}
	var text bytes.Buffer
	encoder := yaml.NewEncoder(&text)
	encoder.SetIndent(2)
	if err := encoder.Encode(map[string]object{b.Schema: o}); err != nil {
		return nil, err
	}
	err := encoder.Close()
	return text.Bytes(), err
}
