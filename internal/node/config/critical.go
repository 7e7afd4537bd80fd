package config

import (
	"bytes"
	"cmp"
	"fmt"
	"math"
	"net"
	"net/url"
	"slices"
	"strings"

	"go.yaml.in/yaml/v2"
)

// A critical setting protects the cluster or has an irreversible effect. It takes effect however it is given, or Parse fails.
// Whole groups are critical, so that a new setting is covered by default.
var (
	criticalGroups = []string{"Clustering", "Compaction", "Backups", "Security"}
	criticalFlags  = []string{"log-shards", "enable-grpc-gateway", "enable-pprof"}
)

// typoEvery is the number of characters per typing error that an unknown name may have and still mean a critical
// setting. It is stricter than the hints, because other programs also use ETCD_ variables.
const typoEvery = 10

func isCritical(g group, o *option) bool {
	return o.idle == "" && !o.hasURLs() && (slices.Contains(criticalGroups, g.title) || slices.Contains(criticalFlags, o.name))
}

func (o *option) hasURLs() bool { return strings.HasSuffix(o.name, "-urls") }

// public reports whether other machines may reach a listener.
func public(u url.URL) bool {
	return hasHost(u) && u.Hostname() != "localhost" && !net.ParseIP(u.Hostname()).IsLoopback()
}

// restricts reports whether text asks for TLS, or confines a public listener to loopback. Other URLs are not critical.
func (o *option) restricts(text string) bool {
	if !o.hasURLs() {
		return false
	}
	asked, _ := parseURLs(text) // invalid or empty text has no URLs
	current, _ := parseURLs(o.value.String())
	return slices.ContainsFunc(asked, secure) ||
		strings.HasPrefix(o.name, "listen-") && slices.ContainsFunc(current, public) && !slices.ContainsFunc(asked, public)
}

// besideFile applies the critical flags and variables after the file has been read. It returns the names of the others.
func (p *parser) besideFile(env map[string]string) (ignored []string) {
	for _, o := range p.options {
		setting := "--" + o.name
		text, given := p.flagTexts[o.name]
		for _, prefix := range envPrefixes {
			if !given && asVariable(o) != "" {
				setting = envName(prefix, o.name)
				text, given = env[setting]
			}
		}
		if !given || o.name == "config-file" || o.name == "validate" {
			continue
		}
		if !o.critical && !o.restricts(text) {
			ignored = append(ignored, setting)
			continue
		}
		key, fromFile := p.made[o.name], o.value.String()
		if err := p.set(o, setting, text); err != nil {
			p.reject(err)
		} else if key != "" && o.value.String() != fromFile {
			p.reject(fmt.Errorf("%s conflicts with %s in the configuration file; remove one of them", setting, key))
		}
	}
	return ignored
}

// checkNothingDropped rejects a file in which the decoder would skip a critical setting. It reads only the first
// document, and the last of repeated keys.
func (p *parser) checkNothingDropped(file []byte) error {
	decoder := yaml.NewDecoder(bytes.NewReader(file))
	for later := false; ; later = true {
		var document yaml.MapSlice
		if more := decoder.Decode(&document) == nil; !more {
			return nil
		}
		if key := p.dropped("", document, later); key != "" {
			return fmt.Errorf("%s appears more than once, or after a --- line; set it once, in the first document", key)
		}
	}
}

// dropped returns a critical key or section that is repeated with another value, or is in a later document.
func (p *parser) dropped(section string, items yaml.MapSlice, later bool) string {
	seen := make(map[string]string)
	for _, item := range items {
		key, value := section+fmt.Sprint(item.Key), fmt.Sprint(item.Value)
		critical := slices.ContainsFunc(p.options, func(o *option) bool { return o.critical && strings.HasPrefix(asKey(o)+".", key+".") })
		if before, repeated := seen[key]; critical && (later || repeated && before != value) {
			return key
		}
		seen[key] = value
		nested, _ := item.Value.(yaml.MapSlice)
		if key := p.dropped(key+".", nested, later); key != "" {
			return key
		}
	}
	return ""
}

// checkUnknownVariable rejects an unknown variable that was meant as a critical setting.
func (p *parser) checkUnknownVariable(variable, text string) error {
	prefix, name, _ := strings.Cut(variable, "_")
	o := p.criticalMeant(text, name)
	switch {
	case o == nil:
		return nil
	case o.fileOnly:
		return fmt.Errorf("unknown environment variable %s; use the key %s in a configuration file", variable, asKey(o))
	}
	return fmt.Errorf("unknown environment variable %s; use %s%s, or unset it", variable, envName(prefix+"_", o.name), o.valueHint())
}

// checkUnknownKey rejects an unknown key that was meant as a critical setting. section is empty or ends in a dot.
func (p *parser) checkUnknownKey(section, key string, v any) error {
	text, _ := fileText(v, kindText) // a value that no setting accepts counts as empty
	side, _, _ := strings.Cut(section, "-")
	o := p.criticalMeant(text, section+key, side+key, key)
	switch {
	case o == nil:
		return nil
	case asKey(o) == "":
		return fmt.Errorf("unknown configuration key %s%s; use %s or --%s instead", section, key, envName(envPrefixes[0], o.name), o.name)
	}
	return fmt.Errorf("unknown configuration key %s%s; use the key %s%s, in which a dot stands for nesting, or remove it", section, key, asKey(o), o.valueHint())
}

// valueHint keeps an operator from making the path of a token file the token.
func (o *option) valueHint() string {
	if o.name == "initial-cluster-token" {
		return " (with the token itself, not a path)"
	}
	return ""
}

// criticalMeant returns the critical option that one of the names misspells, unless text is empty or its default.
func (p *parser) criticalMeant(text string, names ...string) *option {
	letters := strings.NewReplacer("-", "", "_", "", ".", "").Replace
	var meant *option
	least := math.MaxInt
	for _, name := range names {
		// Only snapshot restore reads the token from a file.
		name = strings.Replace(letters(strings.ToLower(name)), "tokenfile", "token", 1)
		for _, o := range p.options {
			if d := min(typing(name, letters(o.name)), typing(name, letters(cmp.Or(asKey(o), o.name)))); d < least && d <= len(name)/typoEvery {
				meant, least = o, d
			}
		}
	}
	if meant != nil && meant.help != "" && (meant.critical || meant.restricts(text)) && text != "" && text != meant.normal {
		return meant
	}
	return nil
}

// warnOfEmptyToken reports a token variable that is set but empty, which otherwise counts as unset.
func (c *Config) warnOfEmptyToken(environ []string) {
	for _, prefix := range envPrefixes {
		if name := envName(prefix, "initial-cluster-token"); c.ClusterToken == DefaultClusterToken && slices.Contains(environ, name+"=") {
			c.warn(name, "is empty, so a new cluster gets the public default token")
		}
	}
}
