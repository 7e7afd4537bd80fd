package mvcc

import (
	"testing"

	"github.com/latchkey-db/latchkey/internal/test/testenv"
)

func TestMain(m *testing.M) {
	testenv.CollectLess()
	m.Run()
}
