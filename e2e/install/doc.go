// Package install runs the manual's installation commands against a git repository that has the
// checkout's last commit as main, and no tags.
package install
