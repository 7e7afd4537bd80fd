package lint

import (
	"log/slog"
	"regexp"
	"strings"
	"testing"

	"github.com/latchkey-db/latchkey/internal/base/jsonlog"
)

var (
	typedAttribute = regexp.MustCompile(`slog\.(String|Int|Int64|Uint64|Duration|Bool)\("([^"]+)"`)
	// besideServer matches the folders whose logs do not pass jsonlog.
	besideServer = regexp.MustCompile(`^(adapters|bench|client|e2e|examples|internal/client|internal/test|tools)/`)
)

// The JSON log keeps its schema by renaming or quoting an attribute that does not fit. No log call should depend on that.
func TestLogAttributesFitTheSchema(t *testing.T) {
	n := 0
	for _, s := range sources(t) {
		if s.test() || besideServer.MatchString(s.name) {
			continue
		}
		for _, found := range typedAttribute.FindAllStringSubmatch(s.text, -1) {
			function, key := found[1], found[2]
			attr, want := slog.Int(key, 1), "1"
			switch {
			case function == "String" && key == "node": // member.LogNames makes it an object
				continue
			case function == "String":
				attr, want = slog.String(key, "a"), `"a"`
			case function == "Bool":
				attr, want = slog.Bool(key, true), "true"
			}
			n++
			var out strings.Builder
			slog.New(jsonlog.NewHandler(&out, nil)).Info("m", attr)
			if !strings.HasSuffix(out.String(), `"`+key+`":`+want+"}\n") {
				t.Errorf("%s: slog.%s(%q) does not fit internal/base/jsonlog/schema.go; list the key there, or choose another", s.name, function, key)
			}
		}
	}
	if n < 100 {
		t.Errorf("found only %d attributes", n)
	}
}
