package lockhttp

import (
	"bytes"
	"encoding/json"
	"maps"
	"math"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"unicode/utf8"

	"github.com/latchkey-db/latchkey/api/apierr"
	"github.com/latchkey-db/latchkey/api/count"
	"github.com/latchkey-db/latchkey/lock"
)

// decodeRequest decodes a JSON object into the struct that into points to, and rejects unknown fields.
// It accepts what common encoders produce: a byte order mark, camelCase names, and integers written as
// strings or floats.
func decodeRequest(body []byte, into any) error {
	body = bytes.TrimPrefix(body, []byte("\uFEFF"))
	if !utf8.Valid(body) {
		return apierr.Invalid("latchkey: the request body is not valid UTF-8")
	}
	if count.TooManyItems(body) {
		return apierr.Invalid("latchkey: the request body must be a JSON object with only the call's fields")
	}
	var members map[string]json.RawMessage
	if err := json.Unmarshal(body, &members); err != nil {
		if json.Valid(body) {
			return apierr.Invalid("latchkey: the request body must be a JSON object")
		}
		return apierr.Invalid("latchkey: the request body is not valid JSON: " + err.Error())
	}
	request := reflect.ValueOf(into).Elem()
	seen := make([]bool, request.NumField())
	for _, name := range slices.Sorted(maps.Keys(members)) {
		i := fieldIndex(request.Type(), name)
		switch {
		case i < 0:
			return &lock.FieldError{Field: name, Reason: "is not a known field"}
		case seen[i]:
			return &lock.FieldError{Field: name, Reason: "is given twice"}
		}
		seen[i] = true
		if field := request.Field(i); field.Kind() == reflect.Slice && field.Type().Elem().Kind() == reflect.Struct {
			if err := decodeObjects(name, members[name], field); err != nil {
				return err
			}
		} else if want := decodeField(members[name], request.Field(i).Addr().Interface()); want != "" {
			return &lock.FieldError{Field: name, Reason: "must be " + want}
		}
	}
	return nil
}

// decodeObjects decodes the named array into a slice of structs, with the rules of decodeRequest.
func decodeObjects(name string, array json.RawMessage, into reflect.Value) error {
	if count.TooManyItems(array) {
		return &lock.FieldError{Field: name, Reason: "must be a shorter array of objects"}
	}
	var objects []json.RawMessage
	if json.Unmarshal(array, &objects) != nil || slices.ContainsFunc(objects, func(o json.RawMessage) bool { return o[0] != '{' }) {
		return &lock.FieldError{Field: name, Reason: "must be an array of objects"}
	}
	into.Grow(len(objects))
	into.SetLen(len(objects))
	for i, object := range objects {
		if err := decodeRequest(object, into.Index(i).Addr().Interface()); err != nil {
			return err
		}
	}
	return nil
}

// fieldIndex returns the index of the struct field for a JSON name, or -1. The Go names of the request
// fields are their JSON names without underscores, apart from case.
func fieldIndex(request reflect.Type, name string) int {
	name = strings.ReplaceAll(name, "_", "")
	for i := range request.NumField() {
		if strings.EqualFold(request.Field(i).Name, name) {
			return i
		}
	}
	return -1
}

// decodeField decodes one value. If that fails it describes what was expected.
func decodeField(value json.RawMessage, into any) (want string) {
	if decodePlain(value, into) {
		return ""
	}
	switch into.(type) {
	case *string, **string:
		want = "a string"
	case *[]string:
		if count.TooManyItems(value) {
			return "a shorter array of strings"
		}
		want = "an array of strings"
	case *bool, **bool:
		want = "true or false"
	default:
		want, value = "an integer within the field's range", plainInteger(value)
	}
	if json.Unmarshal(value, into) != nil {
		return want
	}
	return ""
}

// decodePlain decodes valid JSON without the parser if it is a string without escapes, or an integer.
func decodePlain(value json.RawMessage, into any) bool {
	switch field := into.(type) {
	case *string:
		if value[0] == '"' && bytes.IndexByte(value, '\\') < 0 {
			*field = string(value[1 : len(value)-1])
			return true
		}
	case *int64:
		if n, err := strconv.ParseInt(string(value), 10, 64); err == nil {
			*field = n
			return true
		}
	}
	return false
}

// plainInteger rewrites "5", 5.0 and 5e0 as 5.
func plainInteger(value json.RawMessage) json.RawMessage {
	var n json.Number
	if json.Unmarshal(value, &n) != nil || n == "" {
		return value
	}
	if f, err := n.Float64(); err == nil && f == math.Trunc(f) && math.Abs(f) < 1<<53 {
		return strconv.AppendInt(nil, int64(f), 10)
	}
	return []byte(n)
}
