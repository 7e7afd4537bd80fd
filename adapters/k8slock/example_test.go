package k8slock_test

import (
	"context"
	"fmt"
	"os"
	"time"

	"k8s.io/client-go/tools/leaderelection"

	"github.com/latchkey-db/latchkey/adapters/k8slock"
	"github.com/latchkey-db/latchkey/client"
)

func Example() {
	ctx := context.Background()
	c, err := client.Dial(client.Config{Endpoints: []string{"localhost:2379"}})
	if err != nil {
		panic(err)
	}
	lock := k8slock.New(c, "leader/controller", os.Getenv("POD_NAME"))
	leaderelection.RunOrDie(ctx, leaderelection.LeaderElectionConfig{
		Lock: lock, LeaseDuration: 15 * time.Second, RenewDeadline: 10 * time.Second, RetryPeriod: 2 * time.Second,
		Callbacks: leaderelection.LeaderCallbacks{
			OnStartedLeading: func(context.Context) { fmt.Println("leading with token", lock.Token()) },
			OnStoppedLeading: func() { fmt.Println("no longer leading") },
		},
	})
}
