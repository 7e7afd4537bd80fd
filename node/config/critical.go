package config

import (
	"bytes"
	"fmt"
	"net"
	"net/url"
	"slices"
	"strings"

	"go.yaml.in/yaml/v2"
)

// A critical setting protects the cluster or has an irreversible effect. It takes effect beside a configuration file too, or Parse fails.
// Whole groups are critical, so that a new setting is covered by default.
var (
	criticalGroups = []string{"Clustering", "Compaction", "Backups", "Security"}
	criticalFlags  = []string{"log-shards", "enable-grpc-gateway", "enable-pprof"}
)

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
			if variable := o.variable(prefix, env); !given && variable != "" {
				setting, text, given = variable, env[variable], true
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
	var e extent // unlike checkExtent, this sees repeated keys and later documents
	for later := false; ; later = true {
		var document yaml.MapSlice
		if more := decoder.Decode(&document) == nil; !more {
			return nil
		}
		if err := e.add(document, 0); err != nil {
			return err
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
		key, value := section+fmt.Sprint(item.Key), ""
		critical := slices.ContainsFunc(p.options, func(o *option) bool { return o.critical && strings.HasPrefix(asKey(o)+".", key+".") })
		if critical {
			value = fmt.Sprint(item.Value)
		}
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

// warnOfEmptyToken reports a token variable that is set but empty, which otherwise counts as unset.
func (c *Config) warnOfEmptyToken(environ []string) {
	for _, prefix := range envPrefixes {
		if name := envName(prefix, "initial-cluster-token"); c.ClusterToken == DefaultClusterToken && slices.Contains(environ, name+"=") {
			c.warn(name, "is empty, so a new cluster gets the public default token")
		}
	}
}
