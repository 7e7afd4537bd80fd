// Package apierr is the table of the errors that clients see. It has the services' own status errors, converts those of
// lower layers to etcd's codes and texts, and gives each an HTTP status and an error_code.
//
// This package is not a public API.
package apierr
