package kube

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"time"
)

// allowTimeout bounds the delay that an unreachable cluster adds to an upgrade that keeps replicas.
const allowTimeout = 30 * time.Second

// Upgrade is a change of a release that Helm is about to apply.
type Upgrade struct {
	// Name is the StatefulSet's name, and Replicas its size after the upgrade.
	Name     string
	Replicas int
	// Scale removes the members beyond Replicas, and allows the others to join. from is the present size.
	Scale func(ctx context.Context, from int) error
	Log   *slog.Logger
}

// Prepare returns nil once the upgrade is safe to apply. It is idempotent.
func (c *Client) Prepare(ctx context.Context, u Upgrade) error {
	set, err := c.statefulSet(ctx, u.Name)
	if errors.Is(err, errNotFound) {
		return nil // Argo CD runs the hook before an installation too
	} else if err != nil {
		return err
	}
	if u.Replicas != set.Spec.Replicas && set.Spec.Replicas > 0 {
		if err := u.Scale(ctx, set.Spec.Replicas); err != nil {
			return fmt.Errorf("change replicas from %d to %d, which needs a quorum and, with authentication, auth.secret: %w", set.Spec.Replicas, u.Replicas, err)
		}
		return nil
	}
	// This undoes an unfinished scale-down. It may fail, because the upgrade may be a repair.
	bounded, cancel := context.WithTimeout(ctx, allowTimeout)
	defer cancel()
	if err := u.Scale(bounded, set.Spec.Replicas); err != nil {
		u.Log.WarnContext(ctx, "cannot check the members; a pod that was removed earlier waits until you run latchkey member allow", slog.String("error", err.Error()))
	}
	return ctx.Err()
}
