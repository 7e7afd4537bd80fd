package config

import (
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"
	"unicode/utf8"

	"go.yaml.in/yaml/v3"
)

// document is the syntax tree of a configuration file. Unlike decoded values, it has the text that was written.
type document struct {
	// root is a mapping.
	root *yaml.Node
	// aliased has the nodes to which an alias refers.
	aliased map[*yaml.Node]bool
	// lines is the source, split as the parser counts lines and columns.
	lines [][]rune
}

// lineBreaks replaces YAML's other line breaks by a newline.
var lineBreaks = strings.NewReplacer("\r\n", "\n", "\r", "\n", "\u0085", "\n", "\u2028", "\n", "\u2029", "\n")

// parseDocument parses a YAML or JSON file. Any document after the first must be empty.
func parseDocument(text string) (*document, error) {
	if !utf8.ValidString(text) || strings.Contains(text, "\x00") {
		return nil, errors.New("it is not text in UTF-8, or in UTF-16 with a byte order mark; save it as UTF-8")
	}
	size := extent{aliased: make(map[*yaml.Node]bool)}
	d := &document{root: &yaml.Node{Kind: yaml.MappingNode}, aliased: size.aliased}
	for line := range strings.Lines(lineBreaks.Replace(text)) {
		d.lines = append(d.lines, []rune(line))
	}
	decoder := yaml.NewDecoder(strings.NewReader(text))
	for first := true; ; first = false {
		var next yaml.Node
		if err := decoder.Decode(&next); errors.Is(err, io.EOF) {
			return d, nil
		} else if err != nil {
			return nil, syntaxError(err)
		}
		top := next.Content[0]
		if err := size.add(top, 0, 0); err != nil {
			return nil, err
		}
		switch {
		case isNull(top):
		case !first:
			return nil, fmt.Errorf("line %d has settings after a --- line; remove the --- line", top.Line)
		case top.Kind != yaml.MappingNode:
			return nil, errors.New("the document is not a map of settings")
		default:
			d.root = top
		}
	}
}

// syntaxError adds the likeliest remedy to the parser's error.
func syntaxError(err error) error {
	if strings.Contains(err.Error(), "unknown anchor") { // the error quotes the value, which may be a secret
		return errors.New("a value that starts with * refers to an unknown anchor; put it in quotes")
	}
	return fmt.Errorf("%w; check the indentation, and put values with punctuation in quotes", err)
}

// entry is a key of a mapping with its value, which may be an alias.
type entry struct{ key, value *yaml.Node }

// entries returns a mapping's entries by key, including those that << merges into it. The last of repeated keys wins.
func entries(mapping *yaml.Node) map[string]entry {
	all, own := make(map[string]entry), make(map[string]entry)
	for pair := range slices.Chunk(mapping.Content, 2) {
		key, value := resolved(pair[0]), resolved(pair[1])
		merged := []*yaml.Node{value}
		if value.Kind == yaml.SequenceNode {
			merged = value.Content
		}
		if key.Tag != "!!merge" || slices.ContainsFunc(merged, func(n *yaml.Node) bool { return resolved(n).Kind != yaml.MappingNode }) {
			own[key.Value] = entry{key, pair[1]}
			continue
		}
		for _, other := range slices.Backward(merged) { // the first one wins
			maps.Copy(all, entries(resolved(other)))
		}
	}
	maps.Copy(all, own)
	return all
}

// resolved returns the node to which an alias refers, or else n.
func resolved(n *yaml.Node) *yaml.Node {
	if n.Kind == yaml.AliasNode {
		return n.Alias
	}
	return n
}

// isNull reports whether a node is empty, ~ or null, without quotes.
func isNull(n *yaml.Node) bool { return n.Tag == "!!null" }

// flatten returns a scalar's text, or the texts in a collection separated by commas.
func flatten(n *yaml.Node) string {
	n = resolved(n)
	if n.Kind == yaml.ScalarNode && !isNull(n) {
		return n.Value
	}
	texts := make([]string, len(n.Content))
	for i, inner := range n.Content {
		texts[i] = flatten(inner)
	}
	return strings.Join(texts, ",")
}

// startsWith reports whether a node's source, which includes its tag or anchor, starts with a character.
func (d *document) startsWith(n *yaml.Node, first rune) bool {
	return n.Line <= len(d.lines) && n.Column <= len(d.lines[n.Line-1]) && d.lines[n.Line-1][n.Column-1] == first
}
