package config

import (
	"net"
	"net/netip"
	"net/url"
	"slices"
	"strconv"
	"strings"
)

// SameURLs reports whether two lists name the same addresses, in any order and spelling.
func SameURLs(a, b []string) bool { return slices.Equal(comparableURLs(a), comparableURLs(b)) }

// ShareURL reports whether two lists have an address in common, in any spelling.
func ShareURL(a, b []string) bool {
	others := comparableURLs(b)
	return slices.ContainsFunc(comparableURLs(a), func(u string) bool { return slices.Contains(others, u) })
}

func comparableURLs(urls []string) []string {
	all := make([]string, len(urls))
	for i, u := range urls {
		all[i] = comparableURL(u)
	}
	slices.Sort(all)
	return all
}

// comparableURL returns the same text for all spellings of an address. It resolves no names. The result is only
// for comparison: member IDs derive from the operator's spelling, as they do in every release.
func comparableURL(text string) string {
	u, err := url.Parse(text)
	if err != nil || !hasHost(*u) {
		return text
	}
	host, port, err := net.SplitHostPort(u.Host)
	if err != nil {
		return text
	}
	if ip, err := netip.ParseAddr(host); err == nil {
		host = ip.Unmap().String()
	} else {
		host = strings.Map(lowerASCII, host)
	}
	if n, err := strconv.ParseUint(port, 10, 16); err == nil {
		port = strconv.FormatUint(n, 10)
	}
	u.User, u.Host = nil, net.JoinHostPort(host, port) // the member list omits credentials
	return u.String()
}

// lowerASCII folds case as DNS does. Unicode's folding would equate different hosts.
func lowerASCII(r rune) rune {
	if 'A' <= r && r <= 'Z' {
		return r + 'a' - 'A'
	}
	return r
}
