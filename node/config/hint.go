package config

import (
	"cmp"
	"strings"
)

// asFlag, asVariable and asKey return an option's name on the command line, in the environment and in a file, or "" if it
// cannot be set there.
func asFlag(o *option) string {
	if o.fileOnly {
		return ""
	}
	return o.name
}

func asVariable(o *option) string {
	if o.flagOnly {
		return ""
	}
	return asFlag(o)
}

func asKey(o *option) string {
	if o.key == noKey {
		return ""
	}
	return cmp.Or(o.key, o.name)
}

// flagHint returns the suffix of an unknown-flag message, which suggests the most likely flag, or "".
func (p *parser) flagHint(name string) string {
	return didYouMean("--", p.nearest(strings.TrimLeft(name, "-"), asFlag))
}

// keyHint is flagHint for a key of the file.
func (p *parser) keyHint(key string) string { return didYouMean("", p.nearest(key, asKey)) }

// variableHint is flagHint for an environment variable with a prefix of ours.
func (p *parser) variableHint(prefix, variable string) string {
	name := strings.ToLower(strings.ReplaceAll(strings.TrimPrefix(variable, prefix), "_", "-"))
	meant := p.nearest(name, asVariable)
	return didYouMean(prefix, strings.TrimPrefix(envName("", meant), prefix))
}

func didYouMean(prefix, meant string) string {
	if meant == "" {
		return ""
	}
	return "; did you mean " + prefix + meant + "?"
}

// nearest returns the setting whose name, as spelled by called, has the least edit distance from name, if that is at most
// a third of its length. Ties go to the first in the table.
func (p *parser) nearest(name string, called func(*option) string) string {
	name = strings.TrimPrefix(strings.ToLower(name), experimentalPrefix)
	best, least := "", len(name)/3+1
	for _, o := range p.options {
		known := called(o)
		if known == "" || o.idle == idleGone {
			continue
		}
		if d := editDistance(name, strings.TrimPrefix(known, experimentalPrefix)); d < least {
			best, least = known, d
		}
	}
	return best
}

// editDistance returns the edit distance from a to b: the number of insertions, deletions, replacements and transpositions of
// adjacent characters. If a is more than twice as long as b, it returns a lower bound, which no caller takes for a match.
func editDistance(a, b string) int {
	if len(a) > 2*len(b) {
		return len(a) - len(b)
	}
	// rows hold the distances of a's beginnings, the last two and the current, to b's.
	rows := [3][]int{make([]int, len(b)+1), make([]int, len(b)+1), make([]int, len(b)+1)}
	for j := range rows[1] {
		rows[1][j] = j
	}
	for i := 1; i <= len(a); i++ {
		rows[2][0] = i
		for j := 1; j <= len(b); j++ {
			change := 1
			if a[i-1] == b[j-1] {
				change = 0
			}
			d := min(rows[1][j]+1, rows[2][j-1]+1, rows[1][j-1]+change)
			if i > 1 && j > 1 && a[i-1] == b[j-2] && a[i-2] == b[j-1] {
				d = min(d, rows[0][j-2]+1)
			}
			rows[2][j] = d
		}
		rows[0], rows[1], rows[2] = rows[1], rows[2], rows[0]
	}
	return rows[1][len(b)]
}
