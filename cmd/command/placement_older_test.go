package command

import (
	"strings"
	"testing"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

func TestUnknownSettingsAdviseAnUpgrade(t *testing.T) {
	for text, want := range map[string]string{"give at least one setting": "upgrade all nodes", "no member matches": "no member matches"} {
		if err := explainUnknownSettings(status.Error(codes.InvalidArgument, text)); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: got %v, want %q", text, err, want)
		}
	}
}
