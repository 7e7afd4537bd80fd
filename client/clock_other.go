//go:build !linux

package client

import (
	"context"
	"time"
)

func systemClock() time.Duration { return wallClock() }

func systemAlarm(context.Context, time.Duration) bool { return false }
