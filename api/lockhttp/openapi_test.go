package lockhttp

import (
	"os"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"testing"

	"sigs.k8s.io/yaml"

	"github.com/latchkey-db/latchkey/api/admin"
	latchkeyv1 "github.com/latchkey-db/latchkey/api/latchkey/v1"
	"github.com/latchkey-db/latchkey/internal/format/lockjson"
)

// document is what the test reads of an OpenAPI file.
type document struct {
	OpenAPI string `json:"openapi"`
	// Paths are by path and method; parameters of a path are its operations' too.
	Paths      map[string]pathItem `json:"paths"`
	Components struct {
		Schemas   map[string]*schema `json:"schemas"`
		Responses map[string]struct {
			Content content `json:"content"`
		} `json:"responses"`
	} `json:"components"`
}

type pathItem struct {
	Get  *operation `json:"get"`
	Post *operation `json:"post"`
}

type operation struct {
	Parameters []struct {
		Name string `json:"name"`
		In   string `json:"in"`
	} `json:"parameters"`
	RequestBody *struct {
		Content content `json:"content"`
	} `json:"requestBody"`
	Responses map[string]struct {
		Ref     string  `json:"$ref"`
		Content content `json:"content"`
	} `json:"responses"`
}

// content is the forms of a body, by media type.
type content map[string]struct {
	Schema *schema `json:"schema"`
}

type schema struct {
	Ref        string             `json:"$ref"`
	Type       string             `json:"type"`
	Format     string             `json:"format"`
	Enum       []string           `json:"enum"`
	Items      *schema            `json:"items"`
	OneOf      []*schema          `json:"oneOf"`
	Properties map[string]*schema `json:"properties"`
	// Additional is false where other properties are refused.
	Additional *bool `json:"additionalProperties"`
}

// The OpenAPI file has what the handlers serve, no more and no less: paths, methods, parameters, and
// the fields of bodies with their types.
func TestOpenAPI(t *testing.T) {
	text, err := os.ReadFile("../openapi/locks.yaml")
	check(t, err)
	var d document
	check(t, yaml.Unmarshal(text, &d))
	if d.OpenAPI != "3.1.0" {
		t.Errorf("version %q", d.OpenAPI)
	}
	used := map[string]bool{}
	served := 0
	v1 := New(nil, nil)
	v1.Mount(new(admin.Service).Routes(nil), nil)
	for _, e := range v1.Endpoints {
		item := d.Paths[e.Path]
		op := map[string]*operation{"GET": item.Get, "POST": item.Post}[e.Method]
		if op == nil {
			t.Errorf("%s %s is not there", e.Method, e.Path)
			continue
		}
		served++
		var query []string
		for _, p := range op.Parameters {
			if p.In == "query" {
				query = append(query, p.Name)
			}
		}
		if !slices.Equal(slices.Sorted(slices.Values(query)), slices.Sorted(slices.Values(e.query))) {
			t.Errorf("%s: parameters %q, the handler knows %q", e.Path, query, e.query)
		}
		match := func(what string, c content, value any) {
			t.Helper()
			if value == nil || len(c) != 1 {
				t.Errorf("%s: %s is of %d forms", e.Path, what, len(c))
				return
			}
			for _, form := range c {
				d.match(t, e.Path+" "+what, form.Schema, reflect.TypeOf(value), used)
			}
		}
		if op.RequestBody != nil || e.Request != nil {
			match("request", op.RequestBody.Content, e.Request)
			if s := d.resolve(op.RequestBody.Content["application/json"].Schema, used); s.Additional == nil || *s.Additional {
				t.Errorf("%s: the request lets in other fields", e.Path)
			}
		}
		match("200", op.Responses["200"].Content, e.Response)
		for _, conflict := range op.Responses["409"].Content {
			if forms := conflict.Schema.OneOf; len(forms) != 2 || forms[1].Ref != "#/components/schemas/Error" {
				t.Errorf("%s: 409 is of %d forms", e.Path, len(forms))
				continue
			}
			d.match(t, e.Path+" 409", conflict.Schema.OneOf[0], reflect.TypeFor[lockjson.NotAcquired](), used)
		}
		if op.Responses["default"].Ref != "#/components/responses/Failed" {
			t.Errorf("%s: errors are %v", e.Path, op.Responses["default"])
		}
	}
	d.match(t, "errors", d.Components.Responses["Failed"].Content["application/json"].Schema, reflect.TypeFor[errorJSON](), used)
	operations := 0
	for _, item := range d.Paths {
		for _, op := range []*operation{item.Get, item.Post} {
			if op != nil {
				operations++
			}
		}
	}
	if operations != served {
		t.Errorf("%d operations, %d are served", operations, served)
	}
	for name := range d.Components.Schemas {
		if !used[name] {
			t.Errorf("nothing uses the schema %s", name)
		}
	}
	var events []string
	for kind := range latchkeyv1.LockEvent_Kind_name {
		if kind != 0 {
			events = append(events, lockjson.EventOf(&latchkeyv1.LockEvent{Kind: latchkeyv1.LockEvent_Kind(kind)}, "", 0).Event)
		}
	}
	if got := d.Components.Schemas["Event"].Properties["event"].Enum; !slices.Equal(slices.Sorted(slices.Values(got)), slices.Sorted(slices.Values(events))) {
		t.Errorf("events %q, there are %q", got, events)
	}
}

// An unquoted comma ends a text in a flow mapping, and makes the rest a key without a value.
func TestOpenAPIHasNoKeyWithoutAValue(t *testing.T) {
	text, err := yaml.YAMLToJSON([]byte(readFile(t, "../openapi", "locks.yaml")))
	check(t, err)
	for _, key := range regexp.MustCompile(`"[^"]*":null`).FindAll(text, -1) {
		t.Errorf("%s; quote the text that contains it", key)
	}
}

// resolve returns what a schema refers to.
func (d *document) resolve(s *schema, used map[string]bool) *schema {
	if s == nil {
		return &schema{}
	}
	name, ok := strings.CutPrefix(s.Ref, "#/components/schemas/")
	if !ok {
		return s
	}
	used[name] = true
	return d.resolve(d.Components.Schemas[name], used)
}

// match compares a schema with the type of what is read or written.
func (d *document) match(t *testing.T, where string, s *schema, of reflect.Type, used map[string]bool) {
	t.Helper()
	s = d.resolve(s, used)
	for of.Kind() == reflect.Pointer {
		of = of.Elem()
	}
	want := map[reflect.Kind][2]string{
		reflect.String: {"string", ""}, reflect.Bool: {"boolean", ""}, reflect.Int64: {"integer", "int64"},
		reflect.Int32: {"integer", "int32"}, reflect.Slice: {"array", ""}, reflect.Struct: {"object", ""},
		reflect.Uint64: {"integer", "int64"}, reflect.Float64: {"number", "double"},
	}[of.Kind()]
	if got := [2]string{s.Type, s.Format}; got != want {
		t.Errorf("%s: %q, the handler has %q", where, got, want)
		return
	}
	switch of.Kind() {
	case reflect.Slice:
		d.match(t, where+"[]", s.Items, of.Elem(), used)
	case reflect.Struct:
		fields := map[string]reflect.Type{}
		for _, f := range reflect.VisibleFields(of) {
			if name, _, _ := strings.Cut(f.Tag.Get("json"), ","); name != "" {
				fields[name] = f.Type
			}
		}
		for name, p := range s.Properties {
			if fields[name] == nil {
				t.Errorf("%s: the handler has no %s", where, name)
				continue
			}
			d.match(t, where+"."+name, p, fields[name], used)
		}
		for name := range fields {
			if s.Properties[name] == nil {
				t.Errorf("%s: %s is not there", where, name)
			}
		}
	default:
	}
}
