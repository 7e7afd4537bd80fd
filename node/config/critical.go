package config

import (
	"fmt"
	"net"
	"net/url"
	"slices"
	"strings"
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
