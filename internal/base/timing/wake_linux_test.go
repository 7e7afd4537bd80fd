package timing

import (
	"testing"
	"time"
)

// A file accepts a deadline only if Go's poller watches it.
func TestAlarmWakesThePoller(t *testing.T) {
	a, err := processAlarm()
	if err != nil {
		t.Fatal(err)
	}
	if err := a.file.SetReadDeadline(time.Now().Add(time.Minute)); err != nil {
		t.Fatal(err)
	}
	WakeAfter(time.Hour)
	WakeAfter(time.Microsecond)
	if _, err := a.file.Read(make([]byte, 8)); err != nil {
		t.Fatal(err)
	}
}
