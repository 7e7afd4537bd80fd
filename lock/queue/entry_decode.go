package queue

import "strconv"

// parseEntry reads the output of appendJSON without reflection. It returns false for any other form of JSON and for
// strings that are not verbatim, which are left to encoding/json.
func parseEntry(text []byte) (e Entry, ok bool) {
	p := parser{rest: text}
	p.expect("{")
	e.Client = p.stringMember(`"client":`)
	if e.Mode = Exclusive; !p.next(`"mode":"exclusive",`) {
		e.Mode = Mode(p.stringMember(`"mode":`))
	}
	e.Permits, e.Of = int(p.intMember(`"permits":`, strconv.IntSize)), int(p.intMember(`"of":`, strconv.IntSize))
	for more := p.next(`"calls":[`); more; more = p.moreElements() {
		p.expect(`{"id":`)
		id := p.string(`,"attempt":`)
		e.Calls = append(e.Calls, Call{ID: id, Attempt: p.string("}")})
	}
	for more := p.next(`"released":[`); more; more = p.moreElements() {
		e.Released = append(e.Released, p.string(""))
	}
	e.Own, e.TTL = p.next(`"own":true,`), p.intMember(`"ttl":`, 64)
	if p.next(`"guard":{"key":`) {
		e.Guard = &Guard{Key: p.string(`,"lease":`), Lease: p.int(64, "},")}
	}
	e.Delay = p.intMember(`"delay":`, 64)
	if p.next(`"minimum":{"key":`) {
		e.Minimum = &Minimum{Key: p.string(`,"lease":`), Lease: p.int(64, `,"ms":`), Millis: p.int(64, "},")}
	}
	e.Guards, e.Reason = p.next(`"guards":true,`), p.stringMember(`"reason":`)
	p.expect(`"asked":`)
	e.Asked = Epoch(p.int(64, ""))
	if p.next(`,"metadata":`) {
		e.Metadata = p.string("")
	}
	return e, string(p.rest) == "}"
}

// parser consumes JSON text. After a mismatch it has no text left.
type parser struct{ rest []byte }

// next consumes s if it is next.
func (p *parser) next(s string) bool {
	if len(p.rest) < len(s) || string(p.rest[:len(s)]) != s {
		return false
	}
	p.rest = p.rest[len(s):]
	return true
}

func (p *parser) expect(s string) {
	if !p.next(s) {
		p.rest = nil
	}
}

// moreElements consumes the separator or the end of an array.
func (p *parser) moreElements() bool {
	if p.next(",") {
		return true
	}
	p.expect("],")
	return false
}

// string consumes a string and the text that must follow it.
func (p *parser) string(then string) string {
	p.expect(`"`)
	n := 0
	for n < len(p.rest) && verbatim[p.rest[n]] {
		n++
	}
	s := string(p.rest[:n])
	p.rest = p.rest[n:]
	p.expect(`"`)
	p.expect(then)
	return s
}

// int consumes an integer and the text that must follow it.
func (p *parser) int(bits int, then string) int64 {
	n, sign := 0, int64(1)
	if p.next("-") {
		sign = -1
	}
	for n < len(p.rest) && '0' <= p.rest[n] && p.rest[n] <= '9' {
		n++
	}
	v, err := strconv.ParseInt(string(p.rest[:n]), 10, bits)
	if err != nil || n > 1 && p.rest[0] == '0' {
		p.rest = nil
		return 0
	}
	p.rest = p.rest[n:]
	p.expect(then)
	return sign * v
}

func (p *parser) stringMember(name string) string {
	if !p.next(name) {
		return ""
	}
	return p.string(",")
}

func (p *parser) intMember(name string, bits int) int64 { //nolint:unparam // strconv.IntSize depends on the platform
	if !p.next(name) {
		return 0
	}
	return p.int(bits, ",")
}
