package relay

import (
	"context"
)

// Handle sets the handler of peer calls. The node relays nothing before the first.
func (n *Network) Handle(h func(ctx context.Context, from uint64, request []byte) (answer []byte)) {
	n.handler.Store(&h)
	n.direct.Handle(n.serve)
}

func (n *Network) serve(ctx context.Context, from uint64, request []byte) []byte {
	handle := *n.handler.Load()
	if len(request) == 0 || request[0] < methodProbe {
		return handle(ctx, from, request)
	}
	r := reader{rest: request[1:]}
	switch request[0] {
	case methodProbe:
		if process, next, open := r.number(), r.number(), r.list(); !r.bad {
			l := n.openLedger(from, process)
			l.forget(next, open)
			return encode(codeOK, l.ticket)
		}
	case methodRoute:
		if p := n.path(r.number()); p != nil {
			if way := p.route.Load(); !way.down.Load() {
				return appendList([]byte{codeOK}, way.relays)
			}
		}
	case methodForward:
		if origin, credential, hops := r.number(), r.number(), r.list(); !r.bad {
			return n.serveForward(ctx, origin, credential, hops, r.rest)
		}
	case methodNumbered:
		if l, sequence := n.ledger(from, r.number()), r.number(); l != nil && !r.bad {
			return l.once(ctx, sequence, func() []byte { return handle(ctx, from, r.rest) })
		}
	case methodMessage, methodChunk:
		if n.serveFragment(request[0], from, &r) {
			return []byte{codeOK}
		}
	}
	return []byte{codeUnsent}
}

// serveForward passes a request to the next hop, or serves it if there is none.
func (n *Network) serveForward(ctx context.Context, origin, credential uint64, hops []uint64, request []byte) []byte {
	if len(hops) == 0 {
		if credential == 0 || credential != n.c.Credential(origin) || startsWith(request, methodForward) {
			return []byte{codeUnsent}
		}
		return append([]byte{codeOK}, n.serve(ctx, origin, request)...)
	}
	if n.path(hops[0]) == nil {
		return []byte{codeUnsent}
	}
	answer, err := n.forward(ctx, origin, credential, hops, request)
	switch {
	case unsent(err):
		return []byte{codeUnsent}
	case err != nil:
		return []byte{codeLost}
	}
	return answer
}

// forward sends a request along hops, of which the last is its target.
func (n *Network) forward(ctx context.Context, origin, credential uint64, hops []uint64, request []byte) ([]byte, error) {
	return n.direct.Call(ctx, hops[0], append(appendList(encode(methodForward, origin, credential), hops[1:]), request...))
}
