// Package dev tests latchkey dev: its output, restarts, kept directories and every way to stop it.
package dev
