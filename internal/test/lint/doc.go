// Package lint tests the project's own rules: allowed imports, code conventions, and the
// links and quotations in the documentation.
package lint
