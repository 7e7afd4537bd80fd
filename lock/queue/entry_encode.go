package queue

import (
	"encoding/json"
	"strconv"
)

// appendJSON appends the same bytes as json.Marshal, without reflection. Each member before "asked", which is never
// omitted, ends with a comma.
func (e *Entry) appendJSON(b []byte) []byte {
	b = appendStringMember(append(b, '{'), `"client":`, e.Client)
	b = appendStringMember(b, `"mode":`, string(e.Mode))
	b = appendIntMember(b, `"permits":`, int64(e.Permits))
	b = appendIntMember(b, `"of":`, int64(e.Of))
	if len(e.Calls) > 0 {
		b = append(b, `"calls":[`...)
		for _, c := range e.Calls {
			b = appendString(append(b, `{"id":`...), c.ID)
			b = append(appendString(append(b, `,"attempt":`...), c.Attempt), "},"...)
		}
		b = append(b[:len(b)-1], "],"...)
	}
	if len(e.Released) > 0 {
		b = append(b, `"released":[`...)
		for _, digest := range e.Released {
			b = append(appendString(b, digest), ',')
		}
		b = append(b[:len(b)-1], "],"...)
	}
	if e.Own {
		b = append(b, `"own":true,`...)
	}
	b = appendIntMember(b, `"ttl":`, e.TTL)
	if e.Guard != nil {
		b = appendString(append(b, `"guard":{"key":`...), e.Guard.Key)
		b = append(strconv.AppendInt(append(b, `,"lease":`...), e.Guard.Lease, 10), "},"...)
	}
	b = appendIntMember(b, `"delay":`, e.Delay)
	if m := e.Minimum; m != nil {
		b = appendString(append(b, `"minimum":{"key":`...), m.Key)
		b = strconv.AppendInt(append(b, `,"lease":`...), m.Lease, 10)
		b = append(strconv.AppendInt(append(b, `,"ms":`...), m.Millis, 10), "},"...)
	}
	if e.Guards {
		b = append(b, `"guards":true,`...)
	}
	b = appendStringMember(b, `"reason":`, e.Reason)
	b = strconv.AppendInt(append(b, `"asked":`...), int64(e.Asked), 10)
	if e.Metadata != "" {
		b = appendString(append(b, `,"metadata":`...), e.Metadata)
	}
	return append(b, '}')
}

func appendStringMember(b []byte, name, v string) []byte {
	if v == "" {
		return b
	}
	return append(appendString(append(b, name...), v), ',')
}

func appendIntMember(b []byte, name string, v int64) []byte {
	if v == 0 {
		return b
	}
	return append(strconv.AppendInt(append(b, name...), v, 10), ',')
}

func appendString(b []byte, s string) []byte {
	for i := range len(s) {
		if !verbatim[s[i]] {
			quoted, _ := json.Marshal(s) // a string always marshals
			return append(b, quoted...)
		}
	}
	return append(append(append(b, '"'), s...), '"')
}

// verbatim has the bytes that encoding/json neither escapes nor validates in a string.
var verbatim = func() (set [256]bool) {
	for c := ' '; c <= '~'; c++ {
		set[c] = c != '"' && c != '\\' && c != '<' && c != '>' && c != '&'
	}
	return set
}()
