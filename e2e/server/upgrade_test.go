//go:build integration

package server

import (
	"strings"
	"testing"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	latchkeyv1 "github.com/latchkey-db/latchkey/api/latchkey/v1"
	"github.com/latchkey-db/latchkey/e2e/harness"
)

func TestUpgradeCallsNeedRoot(t *testing.T) {
	t.Parallel()
	a := harness.Serve(t, "--bcrypt-cost=4")
	must := func(_ any, err error) { t.Helper(); harness.Must(t, 0, err) }
	must(a.C.UserAdd(a.Bound(), "root", "secret"))
	must(a.C.UserGrantRole(a.Bound(), "root", "root"))
	must(a.C.AuthEnable(a.Bound()))
	if out, err := runLatchkey(t, "upgrade", "status", "--endpoints", a.C.Endpoints()[0]); err == nil || !strings.Contains(out, "root role") {
		t.Errorf("an anonymous status: %s", out)
	}
	_, err := latchkeyv1.NewUpgradesClient(a.C.ActiveConnection()).FinalizeUpgrade(a.Bound(), new(latchkeyv1.FinalizeUpgradeRequest))
	if status.Code(err) != codes.InvalidArgument {
		t.Errorf("an anonymous finalize: %v", err)
	}
	out, err := runLatchkey(t, "upgrade", "finalize", "--json", "--user", "root:secret", "--endpoints", a.C.Endpoints()[0])
	if err != nil || !strings.HasPrefix(out, `{"cluster_version":`) {
		t.Errorf("%v: %s", err, out)
	}
}
