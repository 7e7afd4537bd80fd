//go:build !linux

package main

import "errors"

var errNeedsLinux = errors.New("CPU caps need Linux")

func scheduleAsBatch() error { return errNeedsLinux }

func pin(int, int) error { return errNeedsLinux }
