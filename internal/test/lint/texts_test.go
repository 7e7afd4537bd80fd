package lint

import (
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// foreign are quoted messages that come from etcd's libraries, etcdctl or the kernel.
var foreign = []string{
	"ALARM NOSPACE", "ALARM CORRUPT",
	"etcdserver: no leader", "etcdserver: mvcc: database space exceeded", "etcdserver: corrupt cluster",
	"address already in use", "etcdserver: request timed out",
}

var (
	quoted = regexp.MustCompile("`([^`]+)`")
	fenced = regexp.MustCompile("(?s)```.*?```")
	// prose is a text of several words, as nodes log or print, and no command, flag or path.
	prose    = regexp.MustCompile(`^[A-Za-z][A-Za-z',:;.… -]* [A-Za-z',:;.… -]+$`)
	commands = regexp.MustCompile(`^(etcdctl|latchkey|member|curl|kubectl|systemctl|journalctl|docker|pip) `)
	// gaps are what stands for a name or number: an ellipsis, or one capital letter.
	gaps = regexp.MustCompile(`…| [XY]\b`)
)

// Every message that the operator pages quote occurs in the code.
func TestQuotedMessages(t *testing.T) {
	var code strings.Builder
	for _, s := range sources(t) {
		if !s.test() {
			code.WriteString(s.text)
		}
	}
	all := pages(t, os.DirFS(root(t)))
	var page string
	for name := range strings.FieldsSeq("cluster troubleshooting security backup disasters membership upgrading") {
		page += all["docs/operate/"+name+".md"]
	}
	n := 0
	for _, q := range quoted.FindAllStringSubmatch(page, -1) {
		text := strings.Join(strings.Fields(q[1]), " ")
		if !prose.MatchString(text) || commands.MatchString(text) {
			continue
		}
		n++
		for _, part := range gaps.Split(text, -1) {
			if !strings.Contains(code.String(), strings.TrimSpace(part)) && !slices.Contains(foreign, text) {
				t.Errorf("%q is nowhere in the code", text)
				break
			}
		}
	}
	if n < 20 {
		t.Errorf("%d texts were found in the page", n)
	}
}
