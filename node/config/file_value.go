package config

import (
	"encoding/json"
	"errors"
	"fmt"
	"math"
	"slices"
	"strconv"
	"strings"
	"time"

	"go.yaml.in/yaml/v3"
)

// standardTags state only the type of the text that follows them.
var standardTags = []string{"!!str", "!!int", "!!float", "!!bool"}

// misread returns the error for a value of which YAML takes a part for syntax. It omits the value, which may be a secret.
func misread(start, syntax string) error {
	return fmt.Errorf("YAML reads text that starts with %s as %s; put the value in quotes, or remove it", start, syntax)
}

// flagText returns the value of an option as a flag would have it, or "" if the value is empty.
func (d *document) flagText(e entry, o *option) (string, error) {
	n := resolved(e.value)
	if o.help == "" { // the option has no effect, so only its syntax matters
		return unreadValue(n, o.value.kind())
	}
	switch {
	case n.Kind == yaml.MappingNode:
		return "", misread("{ or has a colon and a space", "a map")
	case n.Kind == yaml.SequenceNode && o.value.kind() != kindList:
		return "", misread("[ or -", "a list")
	case n.Kind == yaml.SequenceNode:
		return d.listText(n)
	case isNull(n) && n.Value == "" && (attached(e.key.LineComment) || attached(n.LineComment)):
		return "", misread("#", "a comment")
	}
	if err := d.checkScalar(n); err != nil {
		return "", err
	}
	text := scalarText(n, o.value.kind())
	if o.value.kind() == kindDuration && isNumber(n) {
		return text, checkNanoseconds(text)
	}
	return text, nil
}

// attached reports whether a comment has no space after its #, and so may be meant as a value.
func attached(comment string) bool {
	word, _, _ := strings.Cut(comment, " ")
	return strings.TrimLeft(word, "#") != ""
}

// checkScalar rejects a scalar whose tag or anchor is probably the start of the intended text.
func (d *document) checkScalar(n *yaml.Node) error {
	tagged := n.Style&yaml.TaggedStyle != 0
	switch {
	case tagged && (n.Value == "" || !slices.Contains(standardTags, n.Tag)), !tagged && d.startsWith(n, '!'): // the tree omits a lone !
		return misread("!", "a tag")
	case n.Anchor != "" && !d.aliased[n]:
		return misread("&", "an anchor")
	}
	return nil
}

// listText joins the elements of a sequence with commas.
func (d *document) listText(list *yaml.Node) (string, error) {
	for i, element := range list.Content {
		element = resolved(element)
		if element.Kind != yaml.ScalarNode {
			return "", fmt.Errorf("element %d of the list is not a string", i)
		}
		if err := d.checkScalar(element); err != nil {
			return "", err
		}
	}
	return flatten(list), nil
}

// unreadValue is flagText for an option without an effect. It returns a mapping as JSON.
func unreadValue(n *yaml.Node, k kind) (string, error) {
	if n.Kind != yaml.MappingNode {
		return scalarText(n, k), nil
	}
	var section map[string]any
	if err := n.Decode(&section); err != nil {
		return "", errors.New("the section has a repeated or invalid key")
	}
	text, err := json.Marshal(section)
	return string(text), err
}

func isNumber(n *yaml.Node) bool { return n.Tag == "!!int" || n.Tag == "!!float" }

// scalarText returns the text that was written. Only for a switch, a number or a duration does it convert the notations
// that etcd's files allow and flags do not: yes and no, floats, and nanoseconds.
func scalarText(n *yaml.Node, k kind) string {
	var on bool
	if k == kindSwitch && !isNull(n) && n.Decode(&on) == nil {
		return strconv.FormatBool(on)
	}
	if k != kindNumber && k != kindDuration || !isNumber(n) {
		return flatten(n)
	}
	text := n.Value
	var f float64
	if n.Tag == "!!float" && n.Decode(&f) == nil && f == math.Trunc(f) { // Helm writes large numbers as floats
		text = strconv.FormatFloat(f, 'f', -1, 64)
	}
	if k == kindDuration {
		return strings.ReplaceAll(text, "_", "") + "ns"
	}
	return text
}

// checkNanoseconds rejects a number that was probably meant as seconds or milliseconds. etcd's files can give a duration
// only in nanoseconds, so plausible ones must work.
func checkNanoseconds(text string) error {
	if d, err := time.ParseDuration(text); err == nil && d > 0 && d < time.Second && d%time.Millisecond != 0 {
		return fmt.Errorf("a number without a unit means nanoseconds, so this is %v; add a unit, as in %ds", d, d.Nanoseconds())
	}
	return nil
}
