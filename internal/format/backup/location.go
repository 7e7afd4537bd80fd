package backup

import (
	"errors"
	"net/url"
	"path"
	"path/filepath"
	"strings"
)

// Location is a local path or a place in an S3 bucket. It holds no credentials.
type Location struct {
	// Bucket is empty for a local path.
	Bucket string
	// Path is the local path, or the key or prefix without outer slashes.
	Path string
	// Endpoint is the scheme and host of the S3 service. It and Region are optional.
	Endpoint, Region string
	// InstanceCredentials selects the credentials of the instance metadata service.
	InstanceCredentials bool
}

var errCredentials = errors.New("the URL must not contain credentials; set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY")

// ParseLocation parses a path, a file:// URL or an s3:// URL. Its errors do not quote s, which may hold a misplaced secret.
func ParseLocation(s string) (Location, error) {
	if !strings.Contains(s, "://") && !strings.HasPrefix(s, "s3:") {
		return Location{Path: s}, nil
	}
	u, err := url.Parse(s)
	switch {
	case err == nil && u.Scheme == "file" && u.Host == "" && u.Path != "" && !strings.ContainsAny(s, "?#"):
		return Location{Path: filepath.FromSlash(u.Path)}, nil
	case strings.Contains(s, "@"):
		return Location{}, errCredentials
	case err != nil, u.Scheme != "s3", u.Host == "", u.Port() != "", u.Fragment != "":
		return Location{}, errors.New("expected a path or s3://BUCKET/PREFIX?endpoint=URL&region=REGION")
	}
	query, err := url.ParseQuery(u.RawQuery)
	l := Location{Bucket: u.Host, Path: strings.Trim(path.Clean("/"+u.Path), "/"), Endpoint: query.Get("endpoint"), Region: query.Get("region")}
	l.InstanceCredentials = query.Get("credentials") == "instance"
	if l.InstanceCredentials {
		query.Del("credentials")
	}
	query.Del("endpoint")
	query.Del("region")
	if err != nil || len(query) > 0 {
		return Location{}, errors.New("an s3 URL takes only the parameters endpoint, region and credentials=instance")
	}
	if l.Endpoint != "" {
		_, err = ParseEndpoint(l.Endpoint)
	}
	return l, err
}

// ParseEndpoint parses the URL of an S3 service.
func ParseEndpoint(s string) (*url.URL, error) {
	u, err := url.Parse(s)
	if err != nil || u.Scheme != "http" && u.Scheme != "https" || u.Host == "" || strings.TrimSuffix(s, "/") != u.Scheme+"://"+u.Host {
		return nil, errors.New("the S3 endpoint must be https://HOST[:PORT] or http://HOST[:PORT]")
	}
	return u, nil
}

// Join returns the location of a file in l.
func (l Location) Join(name string) Location {
	if l.Bucket == "" {
		l.Path = filepath.Join(l.Path, name)
	} else {
		l.Path = path.Join(l.Path, name)
	}
	return l
}

// String returns the form that ParseLocation reads.
func (l Location) String() string {
	if l.Bucket == "" {
		return l.Path
	}
	var query []string
	if l.Endpoint != "" {
		query = append(query, "endpoint="+l.Endpoint)
	}
	if l.Region != "" {
		query = append(query, "region="+url.QueryEscape(l.Region))
	}
	if l.InstanceCredentials {
		query = append(query, "credentials=instance")
	}
	u := url.URL{Scheme: "s3", Host: l.Bucket, Path: "/" + l.Path, RawQuery: strings.Join(query, "&")}
	return strings.ReplaceAll(u.String(), "@", "%40")
}
