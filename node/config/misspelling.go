package config

import (
	"cmp"
	"fmt"
	"math"
	"slices"
	"strings"

	"github.com/latchkey-db/latchkey/internal/datadir"
)

// typoEvery is the number of characters per typing error that an unknown name may have and still mean a critical
// setting. It is stricter than the hints, because other programs also use ETCD_ variables.
const typoEvery = 10

// A misspelled critical setting stops the node only if ignoring it would weaken security or be irreversible.
// A setting that is in neither list is presumed to do so.
var (
	// harmlessToIgnore are the settings whose default is the safer choice, or that an operator can correct later.
	harmlessToIgnore = []string{
		"allow-empty-cluster", "auto-repair", "remove-dead-members-after", "strict-reconfig-check",
		"initial-splits", "replication-factor", "preferred-leaders", "zone", "zone-file",
		"auto-compaction-mode", "auto-compaction-retention", "compact-near-quota", "backup-interval", "auto-restore",
		"auto-tls", "peer-auto-tls", "self-signed-cert-validity", "tls-max-version", "peer-client-cert-file", "peer-client-key-file",
		"peer-skip-client-san-verification", "cors", "enable-pprof",
	}
	// firstStartOnly are the settings that an initialized data directory overrides.
	firstStartOnly = []string{"initial-cluster", "initial-cluster-state", "initial-cluster-token", "log-shards"}
)

// misspelling is an unknown variable or key that was meant as a critical setting.
type misspelling struct {
	// kind and setting name it, and text is its value.
	kind, setting, text string
	meant               *option
	// remedy says what to write instead.
	remedy string
}

// checkMisspellings rejects the harmful misspellings and warns of the others. All settings must have been read.
func (p *parser) checkMisspellings() {
	for _, m := range p.misspellings {
		if p.config.canIgnore(m.meant, m.text) {
			p.strange = append(p.strange, Warning{Setting: m.setting, Text: "unknown " + m.kind + ", which is ignored; " + m.remedy})
		} else {
			p.reject(fmt.Errorf("unknown %s %s; %s", m.kind, m.setting, m.remedy))
		}
	}
}

// canIgnore reports whether the node is as secure without the option's value text, and loses nothing for good.
func (c *Config) canIgnore(o *option, text string) bool {
	among := func(options []option) bool {
		return slices.ContainsFunc(options, func(other option) bool { return other.name == o.name })
	}
	clientTLS := slices.ContainsFunc(slices.Concat(c.ListenClientURLs, c.ListenHTTPURLs, c.ListenMetricsURLs), secure)
	peerTLS := slices.ContainsFunc(c.ListenPeerURLs, secure)
	for _, urls := range c.InitialCluster {
		peerTLS = peerTLS || slices.ContainsFunc(urls, secure)
	}
	switch {
	case text == o.value.String() || slices.Contains(harmlessToIgnore, o.name):
		return true
	case slices.Contains(firstStartOnly, o.name):
		return datadir.HasNode(c.DataDir) && !c.ChangeClusterToken
	case o.name == "tls-min-version" || o.name == "cipher-suites":
		return !clientTLS && !peerTLS
	case among(c.tlsOptions()): // a CA file alone makes a port require and verify certificates
		return !clientTLS || o.name == "client-cert-auth" && c.ClientTLS.TrustedCAFile != ""
	case among(c.peerTLSOptions()):
		return !peerTLS || o.name == "peer-client-cert-auth" && c.PeerTLS.TrustedCAFile != ""
	}
	return false
}

// noteMisspelledVariable records an unknown variable if it was meant as a critical setting.
func (p *parser) noteMisspelledVariable(variable, text string) {
	prefix, name, _ := strings.Cut(variable, "_")
	o := p.criticalMeant(text, name)
	if o == nil {
		return
	}
	remedy := fmt.Sprintf("use %s%s, or unset it", envName(prefix+"_", o.name), o.valueHint())
	if o.fileOnly {
		remedy = fmt.Sprintf("use the key %s in a configuration file", asKey(o))
	}
	p.misspellings = append(p.misspellings, misspelling{"environment variable", variable, text, o, remedy})
}

// noteMisspelledKey records an unknown key if it was meant as a critical setting. section is empty or ends in a dot.
func (p *parser) noteMisspelledKey(section, key, text string) {
	side, _, _ := strings.Cut(section, "-")
	o := p.criticalMeant(text, section+key, side+key, key)
	if o == nil {
		return
	}
	remedy := fmt.Sprintf("use the key %s%s, in which a dot stands for nesting, or remove it", asKey(o), o.valueHint())
	if asKey(o) == "" {
		remedy = fmt.Sprintf("use %s or --%s instead", envName(envPrefixes[0], o.name), o.name)
	}
	p.misspellings = append(p.misspellings, misspelling{"configuration key", section + key, text, o, remedy})
}

// warnOfUnknown warns of an unknown variable or key, unless checkMisspellings will report it.
func (p *parser) warnOfUnknown(setting, text string) {
	if !slices.ContainsFunc(p.misspellings, func(m misspelling) bool { return m.setting == setting }) {
		p.strange = append(p.strange, Warning{Setting: setting, Text: text})
	}
}

// valueHint keeps an operator from making the path of a token file the token.
func (o *option) valueHint() string {
	if o.name == tokenOption {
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
			if d := min(editDistance(name, letters(o.name)), editDistance(name, letters(cmp.Or(asKey(o), o.name)))); d < least && d <= len(name)/typoEvery {
				meant, least = o, d
			}
		}
	}
	if meant != nil && meant.help != "" && (meant.critical || meant.restricts(text)) && text != "" && text != meant.normal {
		return meant
	}
	return nil
}
