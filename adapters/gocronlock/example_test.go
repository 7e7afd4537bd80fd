package gocronlock_test

import (
	"fmt"
	"time"

	"github.com/go-co-op/gocron/v2"

	"github.com/latchkey-db/latchkey/adapters/gocronlock"
	"github.com/latchkey-db/latchkey/client"
)

func check(err error) {
	if err != nil {
		panic(err)
	}
}

func Example() {
	c, err := client.Dial(client.Config{Endpoints: []string{"localhost:2379"}})
	check(err)
	const crontab = "0 3 * * *"
	berlin, err := time.LoadLocation("Europe/Berlin")
	check(err)
	locker, err := gocronlock.NewLocker(c, gocronlock.Config{Crontab: crontab, Location: berlin})
	check(err)
	s, err := gocron.NewScheduler(gocron.WithLocation(berlin))
	check(err)
	report := gocron.NewTask(func() { fmt.Println("report with token", locker.Grant("report").Token()) })
	_, err = s.NewJob(gocron.CronJob(crontab, false), report, gocron.WithName("report"), gocron.WithDistributedJobLocker(locker))
	check(err)
	s.Start()
}
