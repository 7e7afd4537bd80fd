// Package validate checks etcd's requests without reading any state. The order of the checks is part of the API, because
// a request with several faults gets the error of the first.
//
// This package is not a public API.
package validate
