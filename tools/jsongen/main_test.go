package main

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

const testBodies = `
requests:
  - {schema: Ask, message: Asked}
responses:
  - {schema: Inner, message: Inner}
  - {schema: Reply, message: Replied}
`

// generate runs the generator for a request and a response with the given fields. It returns all outputs, with
// every run of white space replaced by one space.
func generate(t *testing.T, request, response string) (string, error) {
	t.Helper()
	root := t.TempDir()
	messages := "syntax = 'proto3';\n" +
		"enum Color { COLOR_UNSPECIFIED = 0; RED = 1; }\n" +
		"message Inner { string note = 1; }\n" +
		"message Asked {\n" + request + "\n}\n" +
		"message Replied {\n" + response + "\n}\n"
	for name, text := range map[string]string{
		protoFile: messages, bodiesFile: testBodies, openAPIFile: "hand-written\n" + marker + "stale\n", responsesFile: "",
	} {
		path := filepath.Join(root, name)
		if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(path, []byte(text), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	if err := run(t.Context(), root); err != nil {
		return "", err
	}
	var words []string
	for _, name := range []string{requestsFile, responsesFile, openAPIFile} {
		text, err := os.ReadFile(filepath.Join(root, name))
		if err != nil {
			t.Fatal(err)
		}
		words = append(words, strings.Fields(string(text))...)
	}
	return strings.Join(words, " "), nil
}

func TestFieldsReachEveryOutput(t *testing.T) {
	got, err := generate(t, `
		// wait_ms is
		// a time.
		int64 wait_ms = 1; // JSON: minimum: 0, default: 0
		int64 session_id = 2;`, `
		Color color = 1; // JSON: omitempty, name: hue
		optional bool held = 2;
		Inner inner = 3; // JSON: inline`)
	if err != nil {
		t.Fatal(err)
	}
	for _, want := range []string{
		"WaitMs int64 `json:\"wait_ms\"`",
		"m.WaitMs = r.WaitMs",
		"wait_ms: {type: integer, format: int64, minimum: 0, default: 0, description: wait_ms is a time.}",
		"m.SessionId, err = parseSessionID(r.SessionId)",
		"session_id: {type: string}",
		"Hue string `json:\"hue,omitempty\"` Held *bool `json:\"held,omitempty\"` Inner }",
		"Hue: enumName(m.GetColor()), Held: m.Held, Inner: InnerOf(m.GetInner()),",
		"hue: {type: string, enum: [red]} held: {type: boolean} note: {type: string}",
		"hand-written",
	} {
		if !strings.Contains(got, want) {
			t.Errorf("the outputs lack %s", want)
		}
	}
	if strings.Contains(got, "stale") {
		t.Error("the OpenAPI file keeps the text after its marker")
	}
}

func TestMistakesAreRejected(t *testing.T) {
	for fields, want := range map[string]string{
		"string a = 1; // json: omitempty":                   `must start with "JSON:"`,
		"string a = 1; // JSON: omitzero":                    "omitzero not found",
		"double a = 1;":                                      "no JSON form",
		"map<string, string> a = 1;":                         "has no body",
		"oneof choice { string a = 1; }":                     "no JSON form",
		"Asked a = 1;":                                       "has no body",
		"string note = 1;\nInner inner = 2; // JSON: inline": "two properties are named note",
	} {
		if _, err := generate(t, "", fields); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: got %v, want %s", fields, err, want)
		}
	}
}
