// Package gocronlock runs each job of a gocron scheduler on one of many hosts. Pass a Locker to
// gocron.WithDistributedLocker or gocron.WithDistributedJobLocker, or an Elector to gocron.WithDistributedElector.
package gocronlock
