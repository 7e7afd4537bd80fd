package api

import (
	"context"
	"maps"
	"slices"

	"github.com/latchkey-db/latchkey/api/apierr"
	"github.com/latchkey-db/latchkey/auth"
)

// checkAccess ends the watches that an auth change has forbidden. It must be called after events or a progress
// revision have been read, and before they are sent. See docs/design/auth.md#ending-a-watch.
func (w *watchStream) checkAccess(ctx context.Context) error {
	if len(w.watches) == 0 {
		return nil
	}
	if err := w.access.Check(ctx); err != nil {
		if ctx.Err() != nil {
			return apierr.EndOf(ctx)
		}
		return apierr.ErrWatchesForbidden
	}
	if len(w.forbidden) == 0 {
		return nil
	}
	for _, id := range slices.Sorted(maps.Keys(w.forbidden)) {
		if err := w.cancel(id, apierr.Status(w.forbidden[id]).Error()); err != nil {
			return err
		}
	}
	w.forbidden = nil
	return nil
}

// findForbidden is the test of the stream's access check. It notes the forbidden watches, and fails if that is all of them.
func (w *watchStream) findForbidden(users *auth.State, id auth.Identity) error {
	w.forbidden = make(map[int64]error)
	for watchID, state := range w.watches {
		if err := users.Read(id, state.key, state.end); err != nil {
			w.forbidden[watchID] = err
		}
	}
	if len(w.forbidden) == len(w.watches) {
		return auth.ErrPermissionDenied
	}
	return nil
}
