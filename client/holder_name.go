package client

import (
	"fmt"
	"os"
	"strings"
	"sync"
)

// holderName is "HOST:PID", by which operators recognize this process's queue entries. It is not a client ID, which
// would make all goroutines of the process one client for deadlock detection.
var holderName = sync.OnceValue(func() string {
	host, _ := os.Hostname() // the process ID is useful without it
	// The server accepts 256 bytes of UTF-8.
	return fmt.Sprintf("%s:%d", strings.ToValidUTF8(host[:min(len(host), 200)], ""), os.Getpid())
})
