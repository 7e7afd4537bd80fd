package remote

import (
	"context"
	"encoding/binary"
	"errors"
	"strings"
	"testing"

	"github.com/latchkey-db/latchkey/internal/raft"
	"github.com/latchkey-db/latchkey/router/coalesce"
	"github.com/latchkey-db/latchkey/router/peercall"
	"github.com/latchkey-db/latchkey/shard"
)

// fixedResponse is a Mesh that gives the same response to every call.
type fixedResponse string

func (f fixedResponse) Call(context.Context, uint64, []byte) ([]byte, error) { return []byte(f), nil }

func failed(err error) string { return string(peercall.Failed(err)) }

// A malformed response must leave every outcome unknown. Otherwise a retry could apply a command twice.
func TestForwardedListResponses(t *testing.T) {
	at := func(i rune, err error) string { return string(i) + nested(failed(err)) }
	unknown := [3]error{raft.ErrTimeout, raft.ErrTimeout, raft.ErrTimeout}
	for name, tc := range map[string]struct {
		response string
		want     [3]error
	}{
		"applied":      {response: "\x00"},
		"two rejected": {"\x00" + at(0, raft.ErrWouldWait) + at(2, raft.ErrTooManyRequests), [3]error{raft.ErrWouldWait, nil, raft.ErrTooManyRequests}},
		"two unknown":  {"\x00" + at(1, raft.ErrStopped) + at(2, errors.New("other")), [3]error{nil, raft.ErrTimeout, raft.ErrTimeout}},
		"all rejected": {failed(raft.ErrNotLeader), [3]error{raft.ErrNotLeader, raft.ErrNotLeader, raft.ErrNotLeader}},
		"empty":        {"", unknown},
		"bad index":    {"\x00" + at(0, raft.ErrNotLeader) + at(3, raft.ErrNotLeader), unknown},
		"truncated":    {"\x00" + at(0, raft.ErrNotLeader) + "\x01\x09", unknown},
	} {
		l := remoteLeader{mesh: fixedResponse(tc.response)}
		for i, err := range l.forwardList(t.Context(), make([]shard.Command, len(tc.want))) {
			if !errors.Is(err, tc.want[i]) {
				t.Errorf("%s: command %d got %v, want %v", name, i, err, tc.want[i])
			}
		}
	}
}

func TestForwardedListRequests(t *testing.T) {
	command := nested(pinnedCommandBytes)
	list := func(declared uint64, present int) string {
		return string(binary.AppendUvarint(nil, declared)) + strings.Repeat(command, present)
	}
	for name, tc := range map[string]struct {
		commands string
		want     error
	}{
		"full":              {list(coalesce.MaxCommands, coalesce.MaxCommands), nil},
		"too many commands": {list(coalesce.MaxCommands+1, coalesce.MaxCommands+1), peercall.ErrMalformed},
		"no count":          {"", peercall.ErrMalformed},
		"missing command":   {list(2, 1), peercall.ErrMalformed},
		"truncated command": {list(2, 1) + command[:4], peercall.ErrMalformed},
		"malformed command": {list(2, 1) + nested("short"), peercall.ErrMalformed},
	} {
		accept := func(context.Context, addressed[[]shard.Command]) ([]failure, error) { return nil, nil }
		if _, err := forwardListMethod.Respond(t.Context(), []byte("\x09"+tc.commands), accept); !errors.Is(err, tc.want) {
			t.Errorf("%s: got %v, want %v", name, err, tc.want)
		}
	}
}

func TestOnlySuccessfulForwardsAreUnhurried(t *testing.T) {
	for _, tc := range []struct {
		method   byte
		response string
		want     bool
	}{
		{forwardMethod.Number, "\x00", true},
		{forwardListMethod.Number, "\x00", true},
		{forwardMethod.Number, failed(raft.ErrNotLeader), false},
		{forwardListMethod.Number, "\x00\x00" + nested(failed(raft.ErrWouldWait)), false},
		{dropMethod.Number, "\x00", false},
	} {
		if got := Unhurried([]byte{tc.method}, []byte(tc.response)); got != tc.want {
			t.Errorf("method %d, response %q: unhurried %t", tc.method, tc.response, got)
		}
	}
}
