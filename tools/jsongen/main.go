// Jsongen generates the JSON bodies of the lock API from its protobuf messages: the Go types, their conversions,
// and the schemas at the end of the OpenAPI file.
//
//	go run -C tools ./jsongen REPOSITORY
//
// api/lockhttp/bodies.yaml assigns a message to each body; see the type declaration for its keys.
//
// A field has its protobuf name. An integer is a JSON number, an enum is its name in lower case, and bytes are in
// base64. A session_id is a hexadecimal string, because many JSON parsers round 64-bit numbers. A response omits an
// optional field or a message that is not set, and has all other fields.
//
// A trailing comment changes that for one field:
//
//	string reason = 3; // JSON: omitempty, maxLength: 4096
//
// The options are:
//
//	omitempty   a response omits the zero value
//	name: NAME  the name in JSON
//	text        the bytes are text, in which a response replaces invalid UTF-8
//	inline      the fields of this message are fields of the response itself
//	manual      the Go field is a pointer that hand-written code converts, and a response omits nil
//
// The keywords minimum, maximum, maxLength, maxItems and default go into the schema. They only document the server's checks.
package main

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
)

// The inputs and outputs, relative to the repository.
const (
	protoFile     = "api/latchkey/v1/locks.proto"
	bodiesFile    = "api/lockhttp/bodies.yaml"
	requestsFile  = "api/lockhttp/requests.gen.go"
	responsesFile = "internal/format/lockjson/responses.gen.go"
	openAPIFile   = "api/openapi/locks.yaml"
)

func main() {
	if len(os.Args) != 2 {
		fmt.Fprintln(os.Stderr, "usage: jsongen REPOSITORY")
		os.Exit(2)
	}
	if err := run(context.Background(), os.Args[1]); err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}

func run(ctx context.Context, root string) error {
	requests, responses, err := load(ctx, root)
	if err != nil {
		return err
	}
	document, err := os.ReadFile(filepath.Join(root, openAPIFile))
	if err != nil {
		return err
	}
	outputs := map[string][]byte{}
	outputs[requestsFile], err = requestsSource(requests)
	if err != nil {
		return fmt.Errorf("generate %s: %w", requestsFile, err)
	}
	outputs[responsesFile], err = responsesSource(responses)
	if err != nil {
		return fmt.Errorf("generate %s: %w", responsesFile, err)
	}
	outputs[openAPIFile], err = replaceSchemas(document, requests, responses)
	if err != nil {
		return fmt.Errorf("generate %s: %w", openAPIFile, err)
	}
	for name, text := range outputs {
		if err := os.WriteFile(filepath.Join(root, name), text, 0o644); err != nil {
			return err
		}
	}
	return nil
}
