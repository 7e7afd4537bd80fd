//go:build integration && clients

package contract

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync/atomic"
	"time"
)

// Responses are formats for the status, the body's length and the body.
const (
	statusLine = "HTTP/1.1 %[1]d Status\r\nConnection: close\r\n"
	jsonType   = "Content-Type: application/json\r\n"
	sizedBody  = "Content-Length: %[2]d\r\n\r\n%[3]s"
)

// validResponses are forms that RFC 9112 requires or allows a client to accept.
var validResponses = []string{
	statusLine + "X-Folded: one\r\n two\r\n\tthree\r\nContent-Type:\r\n application/json\r\n" + sizedBody,
	"HTTP/1.1 100 Continue\r\n\r\nHTTP/1.1 103 Early Hints\r\nLink: </a>\r\n\r\n" + statusLine + jsonType + sizedBody,
	statusLine + jsonType + "Transfer-Encoding: Chunked\r\n\r\n0%[2]X;name=\"value\"\r\n%[3]s\r\n0\r\nX-Trailer: 1\r\n\r\n",
	"HTTP/1.0 %[1]d Status\r\n" + jsonType + "\r\n%[3]s",
	"HTTP/1.1 %[1]d \r\nconnection:CLOSE\r\nX-Empty:\r\nX-Latin: \xe9\r\ncontent-type:application/json; charset=utf-8\r\nCONTENT-LENGTH: \t%[2]d \r\n\r\n%[3]s",
	statusLine + jsonType + "Content-Length: %[2]d\r\n" + sizedBody,
	statusLine + jsonType + "Set-Cookie: " + strings.Repeat("c", 8<<10) + "\r\n" + sizedBody,
}

// brokenResponses have a complete JSON body in an incomplete or invalid message.
var brokenResponses = []string{
	statusLine + jsonType + "Content-Length: 1%[2]d\r\n\r\n%[3]s",
	statusLine + jsonType + "Transfer-Encoding: chunked\r\n\r\n%[2]x\r\n%[3]s\r\n",
	statusLine + jsonType + "Content-Length: 1\r\n" + sizedBody,
	"SSH-2.0 %[1]d\r\n" + jsonType + sizedBody,
}

// transportScenarios check the HTTP/1.1 parsers.
func (e *env) transportScenarios() []scenario {
	if e.lang.grpc {
		return nil
	}
	return []scenario{{"transport_valid", acceptsValidResponses}, {"transport_broken", retriesBrokenResponses}}
}

// respondAs forwards a call, and writes its response in a format, a few bytes at a time.
func respondAs(w http.ResponseWriter, c *call, format string) {
	resp := httptest.NewRecorder()
	c.node.ServeHTTP(resp, c.Request)
	conn, _, err := http.NewResponseController(w).Hijack()
	if err != nil {
		return
	}
	defer conn.Close()
	for piece := range slices.Chunk(fmt.Appendf(nil, format, resp.Code, resp.Body.Len(), resp.Body), 7) {
		_, _ = conn.Write(piece)
	}
}

// acceptsValidResponses has a new leadership begin under each format.
func acceptsValidResponses(e *env) {
	e.relay = new(relay)
	e.connect(1)
	w := e.spawn("elect", "worker", longTTL)
	command := "start"
	for i, format := range validResponses {
		e.Log("format", i)
		e.relay.set(func(w http.ResponseWriter, c *call) bool {
			respondAs(w, c, format)
			return true
		})
		w.send(command)
		w.expect("leading", "stopped")
		command = "step_down"
	}
}

func retriesBrokenResponses(e *env) {
	e.relay = new(relay)
	e.connect(1)
	var acquires atomic.Int64
	e.relay.set(func(w http.ResponseWriter, c *call) bool {
		if c.acquires() {
			respondAs(w, c, brokenResponses[int(acquires.Add(1))%len(brokenResponses)])
		}
		return c.acquires()
	})
	w := e.spawn("lock", "holder", longTTL)
	w.send("start")
	e.await("a retry after each format", patience, func() bool {
		w.quiet(0)
		return int(acquires.Load()) > len(brokenResponses)
	})
	w.quiet(time.Second)
	e.relay.set(nil)
	e.wantQueue(w.token("acquired"))
}
