package config

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"sigs.k8s.io/yaml"

	"github.com/latchkey-db/latchkey/internal/base/bounded"
	"github.com/latchkey-db/latchkey/internal/base/redact"
)

// file applies the settings of a configuration file. It fails only if the whole file is unusable.
func (p *parser) file(path string) error {
	b, err := bounded.ReadFile(path, bounded.Settings)
	if err != nil {
		return fmt.Errorf("read configuration file: %w", err)
	}
	settings, err := decodeFile(b)
	if err == nil {
		err = p.checkNothingDropped(b)
	}
	if err != nil {
		return fmt.Errorf("parse configuration file %s: %w", path, oneLine(err))
	}
	if len(settings) == 0 {
		p.strange = append(p.strange, Warning{
			Setting: "--config-file",
			Text:    path + " has no settings, so the node starts with the defaults; check that the file is complete",
		})
	}
	p.fileSettings("", settings)
	return nil
}

// decodeFile returns the top level of a YAML or JSON document. Numbers keep
// their digits, as json.Number.
func decodeFile(b []byte) (map[string]any, error) {
	if err := checkExtent(b); err != nil {
		return nil, err
	}
	j, err := yaml.YAMLToJSON(b)
	if err != nil {
		return nil, err
	}
	d := json.NewDecoder(bytes.NewReader(j))
	d.UseNumber()
	var doc any
	if err := d.Decode(&doc); err != nil {
		return nil, err
	}
	switch doc := doc.(type) {
	case map[string]any:
		return doc, nil
	case nil:
		return nil, nil
	}
	return nil, errors.New("the document is not a map of settings")
}

// oneLine returns err with its text in one short line.
func oneLine(err error) error {
	return errors.New(bounded.Excerpt(redact.URLs(strings.Join(strings.Fields(err.Error()), " "))))
}

// fileSettings applies the settings of one level of the file, whose keys begin with prefix.
func (p *parser) fileSettings(prefix string, level map[string]any) {
	for _, key := range slices.Sorted(maps.Keys(level)) {
		v := level[key]
		o := p.keyOption(prefix + key)
		if o == nil {
			if inner, ok := v.(map[string]any); ok && prefix == "" {
				p.fileSettings(key+".", inner)
			} else {
				p.noteMisspelledKey(prefix, key, v)
				p.warnOfUnknown(prefix+key, "unknown configuration key"+p.keyHint(prefix+key))
			}
			continue
		}
		if _, made := p.made[o.name]; made && currentKey(key) != key {
			continue // the current spelling wins
		}
		switch s, err := fileText(v, o.value.kind()); {
		case err != nil:
			p.reject(fmt.Errorf("invalid value for %s: %w", prefix+key, err))
		case s != "": // an empty value counts as absent
			p.reject(p.set(o, prefix+key, s))
		}
	}
}

// keyOption returns the option with a key of the file, or nil.
func (p *parser) keyOption(key string) *option {
	if name := currentKey(key); name != key {
		return p.byName[name]
	}
	for _, o := range p.options {
		if o.key == key || o.key == "" && o.name == key {
			return o
		}
	}
	return nil
}

// fileText returns a value of the file as a flag would have it.
func fileText(v any, k kind) (string, error) {
	switch v := v.(type) {
	case nil:
		return "", nil
	case string:
		return v, nil
	case bool:
		return fmt.Sprint(v), nil
	case json.Number:
		if k == kindDuration {
			return v.String() + "ns", nil
		}
		return v.String(), nil
	case []any:
		words := make([]string, len(v))
		for i, x := range v {
			w, ok := x.(string)
			if !ok {
				return "", fmt.Errorf("element %d of the list is not a string", i)
			}
			words[i] = w
		}
		return strings.Join(words, ","), nil
	}
	b, err := json.Marshal(v)
	if err != nil {
		return "", fmt.Errorf("encode value: %w", err)
	}
	return string(b), nil
}
