package lockhttp

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"strconv"

	"github.com/latchkey-db/latchkey/api/apierr"
	latchkeyv1 "github.com/latchkey-db/latchkey/api/latchkey/v1"
	"github.com/latchkey-db/latchkey/internal/format/lockjson"
	"github.com/latchkey-db/latchkey/lock"
)

// lastEventID is the header in which a reconnecting EventSource sends the last ID that it received.
const lastEventID = "Last-Event-ID"

// watch sends a lock's events as server-sent events. The ID is a revision, and follows all events of that revision. A
// client that resumes from its last ID misses nothing, but may receive part of a revision twice.
func (h *Handler) watch(w http.ResponseWriter, r *http.Request, name string) (int, any, error) {
	from, err := watchFrom(r)
	if err != nil {
		return 0, nil, err
	}
	stream, err := h.calls.Watch(r.Context(), &latchkeyv1.WatchRequest{LockKey: name, FromRevision: from})
	if err != nil {
		return 0, nil, err
	}
	// The first message confirms that the watch has started.
	resp, err := stream.Recv()
	if err != nil {
		return 0, nil, err
	}
	w.Header().Set("Content-Type", "text/event-stream")
	w.Header().Set("Cache-Control", "no-store")
	w.Header().Set("X-Accel-Buffering", "no") // by default nginx holds events back until its buffer is full
	w.WriteHeader(http.StatusOK)
	control := http.NewResponseController(w)
	for err == nil {
		err = sendEvents(w, name, resp)
		if err == nil {
			err = control.Flush()
		}
		if err == nil {
			resp, err = stream.Recv()
		}
	}
	if r.Context().Err() == nil {
		_ = writeEvent(w, "closed", errorOf(apierr.LockStatus(err))) // the client may have disconnected
	}
	return 0, nil, nil
}

// watchFrom returns the revision from which a request asks for events.
func watchFrom(r *http.Request) (int64, error) {
	if last := r.Header.Get(lastEventID); last != "" {
		rev, err := strconv.ParseInt(last, 10, 63)
		if err != nil || rev < 0 {
			return 0, &lock.FieldError{Field: lastEventID, Reason: "must be a revision number"}
		}
		return rev + 1, nil
	}
	query := r.URL.Query()
	if !query.Has("from") {
		return 0, nil
	}
	rev, err := strconv.ParseInt(query.Get("from"), 10, 64)
	if err != nil || rev < 0 {
		return 0, &lock.FieldError{Field: "from", Reason: "must be a revision number"}
	}
	return rev, nil
}

// sendEvents sends the events of a revision.
func sendEvents(w http.ResponseWriter, name string, resp *latchkeyv1.WatchResponse) error {
	for _, ev := range resp.GetEvents() {
		event := lockjson.EventOf(ev, name, resp.GetRevision())
		if err := writeEvent(w, event.Event, event); err != nil {
			return err
		}
	}
	_, err := fmt.Fprintf(w, "id: %d\n\n", resp.GetRevision())
	return err
}

// writeEvent writes an event without an id.
func writeEvent(w http.ResponseWriter, kind string, data any) error {
	text, err := json.Marshal(data)
	if err != nil {
		return errors.Join(apierr.ErrPanic, err)
	}
	var event bytes.Buffer
	fmt.Fprintf(&event, "event: %s\ndata: %s\n\n", kind, text)
	_, err = w.Write(event.Bytes())
	return err
}
