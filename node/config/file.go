package config

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"go.yaml.in/yaml/v3"

	"github.com/latchkey-db/latchkey/internal/base/bounded"
	"github.com/latchkey-db/latchkey/internal/base/redact"
)

// file applies the settings of a configuration file. It fails only if the whole file is unusable.
func (p *parser) file(path string) error {
	text, err := bounded.ReadText(path, bounded.Settings)
	if err != nil {
		return fmt.Errorf("read configuration file: %w", err)
	}
	d, err := parseDocument(text)
	if err == nil {
		err = p.checkRepeats("", d.root)
	}
	if err != nil {
		return fmt.Errorf("parse configuration file %s: %s", path, bounded.Excerpt(redact.URLs(strings.Join(strings.Fields(err.Error()), " "))))
	}
	if len(d.root.Content) == 0 {
		p.strange = append(p.strange, Warning{
			Setting: "--config-file",
			Text:    path + " has no settings, so the node starts with the defaults; check that the file is complete",
		})
	}
	p.fileSettings(d, "", d.root)
	p.reject(p.config.checkConvertedDir(entries(d.root)))
	return nil
}

// fileSettings applies the settings of one level of the file, whose keys begin with prefix.
func (p *parser) fileSettings(d *document, prefix string, section *yaml.Node) {
	level := entries(section)
	for _, key := range slices.Sorted(maps.Keys(level)) {
		e := level[key]
		o := p.keyOption(prefix + key)
		if o == nil {
			if inner := resolved(e.value); inner.Kind == yaml.MappingNode && prefix == "" {
				p.fileSettings(d, key+".", inner)
			} else {
				p.noteMisspelledKey(prefix, key, flatten(e.value))
				p.warnOfUnknown(prefix+key, "unknown configuration key"+p.keyHint(prefix+key))
			}
			continue
		}
		if _, made := p.made[o.name]; made && currentKey(key) != key {
			continue // the current spelling wins
		}
		switch s, err := d.flagText(e, o); {
		case err != nil:
			p.reject(fmt.Errorf("invalid value for %s on line %d: %w", prefix+key, e.key.Line, err))
		case s != "":
			p.reject(p.set(o, prefix+key, s))
		case o.name == tokenOption: // any other empty value counts as absent
			p.emptyToken = key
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

// checkRepeats rejects a critical key or section that is repeated with another value. For other keys the last one wins, as in etcd.
func (p *parser) checkRepeats(prefix string, section *yaml.Node) error {
	seen := make(map[string]string)
	for pair := range slices.Chunk(section.Content, 2) {
		key, value := prefix+resolved(pair[0]).Value, resolved(pair[1])
		if !slices.ContainsFunc(p.options, func(o *option) bool { return o.critical && strings.HasPrefix(asKey(o)+".", key+".") }) {
			continue
		}
		text := flatten(value)
		if before, repeated := seen[key]; repeated && before != text {
			return fmt.Errorf("%s appears more than once; set it once", key)
		}
		seen[key] = text
		if value.Kind == yaml.MappingNode {
			if err := p.checkRepeats(key+".", value); err != nil {
				return err
			}
		}
	}
	return nil
}
