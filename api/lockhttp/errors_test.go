package lockhttp

import (
	"errors"
	"strings"
	"testing"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc/status"

	"github.com/latchkey-db/latchkey/api/apierr"
	"github.com/latchkey-db/latchkey/router"
)

func TestOnlyTheLockAPINamesAFullDisk(t *testing.T) {
	etcd := apierr.Status(router.ErrNoSpace)
	if sent := status.Convert(etcd).Err(); !errors.Is(sent, apierr.ErrNoSpace) {
		t.Errorf("etcd's calls return %v", sent)
	}
	locks := apierr.LockStatus(etcd)
	if !errors.Is(rpctypes.Error(locks), rpctypes.ErrNoSpace) {
		t.Errorf("Go clients do not recognize %v", locks)
	}
	if body := errorOf(apierr.LockStatus(locks)); body.Code != "no_space" || !strings.Contains(body.Error, "disk") {
		t.Errorf("a full disk: %+v", body)
	}
	if body := errorOf(apierr.LockStatus(apierr.ErrNoSpace)); body.Error != apierr.Text(apierr.ErrNoSpace) {
		t.Errorf("the quota: %+v", body)
	}
}
