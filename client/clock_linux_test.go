package client

import (
	"context"
	"testing"
	"time"
)

func TestSystemAlarm(t *testing.T) {
	const d = 5 * time.Millisecond
	if before := systemClock(); !systemAlarm(t.Context(), d) || systemClock()-before < d {
		t.Error("the alarm failed or was early")
	}
	ctx, cancel := context.WithTimeout(t.Context(), d)
	defer cancel()
	if systemAlarm(ctx, time.Hour) {
		t.Error("a cancelled alarm went off")
	}
}
