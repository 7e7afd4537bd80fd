package config

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/latchkey-db/latchkey/internal/base/redact"
)

// The errors that Parse returns for a command line that asks for a text instead of a node.
var (
	// ErrHelp is returned when the help text is asked for.
	ErrHelp = errors.New("config: help requested")
	// ErrFullHelp is returned when the help text with every flag is asked for.
	ErrFullHelp = errors.New("config: full help requested")
	// ErrVersion is returned when the version is asked for.
	ErrVersion = errors.New("config: version requested")
)

// UsageError is returned for settings that no node can start with. Its text is
// one line that names the setting.
type UsageError struct {
	// Err is the cause.
	Err error
	// Partial has the settings that Parse could read, so that the error can be logged. It may be nil.
	Partial *Config
}

// Error returns the cause's text, shortened and with URLs redacted.
func (e *UsageError) Error() string { return redact.Message(e.Err.Error()) }

// Unwrap returns the cause.
func (e *UsageError) Unwrap() error { return e.Err }

// Parse makes a Config from a command line without the program's name and an
// environment in the form of os.Environ. An error is ErrHelp, ErrFullHelp, ErrVersion or a
// *UsageError for the first problem. With --validate, Parse returns the
// problems in Config.Problems instead, unless the configuration file is unusable.
func Parse(args, environ []string) (*Config, error) {
	p := newParser(newConfig())
	p.flags(args)
	switch c := p.config; {
	case len(p.problems) > 0:
	case c.showFullHelp:
		return nil, ErrFullHelp
	case c.showHelp:
		return nil, ErrHelp
	case c.showVersion:
		return nil, ErrVersion
	}
	validate := p.config.Validate
	p.noteEmptyTokenVariable(environ)
	switch complete := p.run(environment(environ)); {
	case !complete:
		return nil, p.problems[0]
	case len(p.problems) > 0 && !validate:
		return nil, &UsageError{Err: errors.Unwrap(p.problems[0]), Partial: p.config}
	}
	p.config.Validate, p.config.Problems = validate, p.problems
	return p.config, nil
}

// envPrefixes lead the names of environment variables; the first wins.
var envPrefixes = []string{"LATCHKEY_", "ETCD_"}

func envName(prefix, option string) string {
	return prefix + strings.ToUpper(strings.ReplaceAll(option, "-", "_"))
}

// parser collects settings into a Config.
type parser struct {
	config  *Config
	options []*option
	byName  map[string]*option
	// made has, for each option that was set, the name under which it was given.
	made map[string]string
	// flagTexts has the values on the command line, by option.
	flagTexts map[string]string
	// emptyToken names a variable or key that gives the cluster token no value, if there is one.
	emptyToken string
	// strange lists the unknown settings.
	strange []Warning
	// misspellings are checked after all settings have been read.
	misspellings []misspelling
	// problems has a *UsageError for each reason why a node cannot start.
	problems []error
}

// reject records a problem, unless err is nil. Parsing continues, so that --validate can report them all.
func (p *parser) reject(err error) {
	if err != nil {
		p.problems = append(p.problems, &UsageError{Err: err})
	}
}

func newParser(c *Config) *parser {
	p := &parser{config: c, byName: map[string]*option{}, made: map[string]string{}, flagTexts: map[string]string{}}
	for _, g := range c.groups() {
		for _, o := range g.options {
			o.normal, o.critical = o.value.String(), isCritical(g, &o)
			p.options = append(p.options, &o)
			p.byName[o.name] = &o
		}
	}
	return p
}

// run reads the variables or the file, after the flags. It returns false if the file is unusable.
func (p *parser) run(env map[string]string) (complete bool) {
	for _, prefix := range envPrefixes {
		p.config.configFile = cmp.Or(p.config.configFile, env[envName(prefix, "config-file")])
	}
	for _, name := range slices.Sorted(maps.Keys(env)) {
		if p.envOption(name) == nil {
			p.noteMisspelledVariable(name, env[name])
		}
	}
	if file := p.config.configFile; file != "" {
		return p.runFile(file, env)
	}
	if setting, made := p.made["config-file"]; made {
		p.strange = append(p.strange, Warning{Setting: setting, Text: "is empty, so no file is read; give a path or omit the flag"})
	}
	p.environment(env)
	for _, err := range p.finish() {
		p.reject(err)
	}
	return true
}

// runFile starts again with the file. Like etcd, it ignores flags and variables, but not the critical ones.
func (p *parser) runFile(path string, env map[string]string) (complete bool) {
	*p.config = *newConfig()
	clear(p.made)
	if err := p.file(path); err != nil {
		p.reject(err)
		return false
	}
	var suffix string
	if ignored := p.besideFile(env); len(ignored) > 0 {
		text := "these flags and environment variables are ignored when a configuration file is used: " + strings.Join(ignored, ", ")
		p.strange, suffix = append(p.strange, Warning{Setting: "--config-file", Text: text}), "; "+text
	}
	for _, err := range p.finish() {
		p.reject(fmt.Errorf("%w%s", err, suffix))
	}
	return true
}

// set applies a setting that was given under the name setting.
func (p *parser) set(o *option, setting, s string) error {
	if err := o.value.set(s); err != nil {
		return invalidValue(setting, s, err, o.value.set)
	}
	p.made[o.name] = setting
	return nil
}

// flags applies the settings of the command line.
func (p *parser) flags(args []string) {
	if len(args) == 1 && slices.Contains([]string{"help", "version"}, args[0]) {
		args = []string{"--" + args[0]}
	}
	all := args
	for len(args) > 0 {
		arg := args[0]
		args = args[1:]
		name, ok := strings.CutPrefix(arg, "-")
		if !ok || name == "" || arg == "--" {
			p.reject(p.unexpected(arg, all[:len(all)-len(args)-1]))
			continue
		}
		name, s, given := strings.Cut(strings.TrimPrefix(name, "-"), "=")
		if name == "h" {
			name = "help"
		}
		o := p.byName[currentName(name)]
		if o == nil || o.fileOnly {
			p.reject(fmt.Errorf("unknown flag %s%s", strings.SplitN(arg, "=", 2)[0], p.flagHint(name)))
			if !given && len(args) > 0 && !strings.HasPrefix(args[0], "-") {
				args = args[1:] // its value, which may be a secret
			}
			continue
		}
		switch {
		case given:
		case o.value.kind() == kindSwitch:
			s = "true"
		case len(args) == 0 || args[0] == "--validate" || args[0] == "-validate": // or an empty shell variable would turn a check into a start
			p.reject(fmt.Errorf("flag --%s needs a value", name))
			continue
		default:
			s, args = args[0], args[1:]
		}
		p.flagTexts[o.name] = s
		p.reject(p.set(o, "--"+name, s))
	}
}

// environment returns the variables that begin with one of our prefixes and are
// not empty.
func environment(environ []string) map[string]string {
	env := make(map[string]string)
	for _, kv := range environ {
		name, s, ok := strings.Cut(kv, "=")
		if !ok || s == "" {
			continue
		}
		for _, prefix := range envPrefixes {
			if strings.HasPrefix(name, prefix) {
				env[name] = s
			}
		}
	}
	return env
}

// envOption returns the option that an environment variable sets, or nil.
func (p *parser) envOption(name string) *option {
	for _, prefix := range envPrefixes {
		rest, ok := strings.CutPrefix(name, prefix)
		if !ok {
			continue
		}
		flag := strings.ToLower(strings.ReplaceAll(rest, "_", "-"))
		if o := p.byName[currentName(flag)]; o != nil && asVariable(o) != "" && envName(prefix, flag) == name {
			return o
		}
	}
	return nil
}

// environment applies the settings in env that no flag has set.
func (p *parser) environment(env map[string]string) {
	for _, prefix := range envPrefixes {
		for _, name := range slices.Sorted(maps.Keys(env)) {
			if !strings.HasPrefix(name, prefix) {
				continue
			}
			o := p.envOption(name)
			if o == nil {
				p.warnOfUnknown(name, "unknown environment variable"+p.variableHint(prefix, name))
				continue
			}
			if _, made := p.made[o.name]; made || o.variable(prefix, env) != name {
				continue
			}
			p.reject(p.set(o, name, env[name]))
		}
	}
}

// demanding reports whether the option's value asks for something.
func (o *option) demanding() bool {
	text := o.value.String()
	if o.asks != nil {
		return o.asks(text)
	}
	return text != o.normal
}

// finish checks the whole, collects the warnings and returns the problems.
func (p *parser) finish() (problems []error) {
	var warnings []Warning
	for _, o := range p.options {
		setting, made := p.made[o.name]
		switch {
		case !made || o.help != "" || !o.demanding():
		case o.absent != "":
			problems = append(problems, fmt.Errorf("%s is not supported: %s", setting, o.absent))
		default:
			warnings = append(warnings, Warning{Setting: setting, Text: "has no effect: " + o.idle})
		}
	}
	if err := p.checkToken(); err != nil {
		problems = append(problems, err)
	}
	problems = append(problems, p.config.finish(p.made)...)
	p.checkMisspellings() // these come first, because they may explain the other problems
	p.config.Warnings = slices.Concat(warnings, p.config.Warnings, p.strange)
	return problems
}
