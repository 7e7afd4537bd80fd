// Package preference parses the leader preference: an ordered list of the zones and nodes that should lead.
//
// This package is not a public API.
package preference

import (
	"fmt"
	"slices"
	"strings"
	"unicode"
	"unicode/utf8"
)

// maxBytes bounds the text of a list.
const maxBytes = 1024

// List has entries of the form zone=NAME or node=NAME, the most preferred first.
type List []string

// Parse validates a comma-separated list. Empty text is no preference.
func Parse(text string) (List, error) {
	if len(text) > maxBytes || !utf8.ValidString(text) || strings.ContainsFunc(text, unicode.IsControl) {
		return nil, fmt.Errorf("give UTF-8 text of at most %d bytes, without control characters", maxBytes)
	}
	list := Of(text)
	for i, entry := range list {
		if kind, name, _ := strings.Cut(entry, "="); kind != "zone" && kind != "node" || name == "" {
			return nil, fmt.Errorf("%q is neither zone=NAME nor node=NAME; give a list such as node=n1,zone=east", entry)
		}
		if slices.Contains(list[:i], entry) {
			return nil, fmt.Errorf("%q is listed twice", entry)
		}
	}
	return list, nil
}

// Of splits a stored list without validating it. An invalid entry matches no node.
func Of(text string) (list List) {
	if text == "" {
		return nil
	}
	for entry := range strings.SplitSeq(text, ",") {
		list = append(list, strings.TrimSpace(entry))
	}
	return list
}

// Matches reports whether an entry selects the node with a name and a zone.
func Matches(entry, name, zone string) bool { return entry == "node="+name || entry == "zone="+zone }

// Rank returns the index of the first entry that selects a node, or the length of the list. Lower is better.
func (l List) Rank(name, zone string) int {
	for i, entry := range l {
		if Matches(entry, name, zone) {
			return i
		}
	}
	return len(l)
}
