package migrate

import (
	"errors"
	"testing"
)

func TestAuthChangeFailsOnlyIfEtcdDidNotCheckIt(t *testing.T) {
	t.Parallel()
	before := contents{auth: authState{enabled: true, revision: 7}}
	for version, want := range map[string]error{"3.4.23": errAuthChanged, "3.5.16": errAuthChanged, "3.6.0": nil} {
		m := &migration{members: []member{{version: "3.7.3"}, {version: version}}, trial: &before}
		if err := m.checkAuth(before); err != nil {
			t.Errorf("%s without a change: %v", version, err)
		}
		for _, after := range []authState{{enabled: true, revision: 8}, {revision: 7}} {
			if err := m.checkAuth(contents{auth: after}); !errors.Is(err, want) {
				t.Errorf("%s with %+v: %v", version, after, err)
			}
		}
	}
}
