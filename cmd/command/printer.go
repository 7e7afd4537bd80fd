package command

import (
	"encoding/json"
	"fmt"
	"io"
	"strconv"
	"strings"
	"text/tabwriter"
	"unicode/utf8"

	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"
)

// printer prints tables, or JSON.
type printer struct {
	table *tabwriter.Writer
	json  *json.Encoder
	err   error
}

func newPrinter(out io.Writer, asJSON bool) *printer {
	p := &printer{table: tabwriter.NewWriter(out, 0, 0, 2, ' ', 0)}
	if asJSON {
		p.json = json.NewEncoder(out)
	}
	return p
}

// flush prints what waits, and returns the first error.
func (p *printer) flush() error {
	p.note(p.table.Flush())
	return p.err
}

// columns prints the head of a table.
func (p *printer) columns(names ...any) {
	if p.json == nil {
		p.row(names...)
	}
}

func (p *printer) row(fields ...any) {
	text := make([]string, len(fields))
	for i, f := range fields {
		text[i] = escape(fmt.Sprint(f))
		if text[i] == "" {
			text[i] = "-"
		}
	}
	_, err := fmt.Fprintln(p.table, strings.Join(text, "\t"))
	p.note(err)
}

// encodeMessage prints a gRPC response as JSON, with all its fields.
func (p *printer) encodeMessage(m proto.Message) {
	text, err := protojson.MarshalOptions{UseProtoNames: true, EmitUnpopulated: true}.Marshal(m)
	p.note(err)
	p.encode(json.RawMessage(text))
}

// note keeps the first error.
func (p *printer) note(err error) {
	if p.err == nil {
		p.err = err
	}
}

// escape replaces control characters and invalid UTF-8 with Go escape sequences, so that user text
// cannot forge a row or control the terminal.
func escape(text string) string {
	var b strings.Builder
	for text != "" {
		r, size := utf8.DecodeRuneInString(text)
		char := text[:size]
		if r == utf8.RuneError || !strconv.IsGraphic(r) {
			char = strings.Trim(strconv.Quote(char), `"`)
		}
		b.WriteString(char)
		text = text[size:]
	}
	return b.String()
}

func (p *printer) encode(v any) { p.note(p.json.Encode(v)) }
