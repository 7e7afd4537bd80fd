//go:build !linux

package faults

import "errors"

func shutDownExt4(string) error { return errors.ErrUnsupported }
