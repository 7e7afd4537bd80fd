package store

import (
	"bytes"
	"cmp"
	"encoding/xml"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"strings"
)

// maxDocumentBytes bounds an XML response. A page of 1,000 of the longest keys has about 4 MiB.
const maxDocumentBytes = 16 << 20

// strictTransport rejects responses that are not the S3 service's. minio-go reports any 404 as NoSuchBucket or NoSuchKey,
// and decodes any well-formed page as an empty listing or as a region, which it then caches.
// The content of an object is checked by confirm.
type strictTransport struct {
	next   http.RoundTripper
	bucket string
}

// document has the fields that identify an S3 error or listing.
type document struct {
	XMLName                             xml.Name
	Code, BucketName                    string
	Name, Prefix, NextContinuationToken string
	IsTruncated                         bool
	KeyCount                            int
	Contents, CommonPrefixes            []struct{}
}

// RoundTrip implements http.RoundTripper.
func (t strictTransport) RoundTrip(req *http.Request) (*http.Response, error) {
	resp, err := t.next.RoundTrip(req)
	if err != nil {
		return nil, err
	}
	query := req.URL.Query()
	checked := req.Method == http.MethodPut || req.Method == http.MethodDelete || query.Has("list-type") || query.Has("location")
	if resp.StatusCode != http.StatusNotFound && (resp.StatusCode/100 != 2 || !checked) {
		return resp, nil
	}
	body, err := io.ReadAll(io.LimitReader(resp.Body, maxDocumentBytes))
	if err := cmp.Or(err, resp.Body.Close()); err != nil {
		return nil, err
	}
	if !t.genuine(req, resp, body) {
		// minio-go would retry a transport error, and might then report only a timeout.
		body = fmt.Appendf(nil, "<Error><Code>UnexpectedResponse</Code><Message>the response with status %d is not a valid S3 response "+
			"to this request; check the endpoint and any proxy in front of it</Message></Error>", resp.StatusCode)
		resp.StatusCode, resp.Header, resp.ContentLength = http.StatusMisdirectedRequest, http.Header{}, int64(len(body))
	}
	resp.Body = io.NopCloser(bytes.NewReader(body))
	return resp, nil
}

// genuine checks a 404, or the success of an upload, a deletion, a region lookup or a listing.
func (t strictTransport) genuine(req *http.Request, resp *http.Response, body []byte) bool {
	var d document
	if xml.Unmarshal(body, &d) != nil {
		d = document{}
	}
	switch root, query := d.XMLName.Local, req.URL.Query(); {
	case resp.StatusCode == http.StatusNotFound:
		return root == "Error" && d.Code != "" && t.isBucket(d.BucketName)
	case req.Method == http.MethodDelete:
		return len(body) == 0
	case resp.StatusCode != http.StatusOK:
		return false
	case req.Method == http.MethodPut:
		return resp.Header.Get("ETag") != "" && len(bytes.TrimSpace(body)) == 0
	case query.Has("location"): // services differ in the name of the root
		return strings.Contains(root, "Location") || root == "CreateBucketConfiguration"
	default:
		return root == "ListBucketResult" && t.isBucket(d.Name) && d.answers(query)
	}
}

// isBucket checks an optional bucket name. The response to an access point's alias may name the underlying bucket.
func (t strictTransport) isBucket(name string) bool {
	return name == "" || name == t.bucket || strings.HasSuffix(t.bucket, "-s3alias")
}

// answers reports whether a page of a listing is consistent with itself and with its request.
func (d *document) answers(query url.Values) bool {
	decoded, _ := url.QueryUnescape(d.Prefix) // not all services encode it
	if want := query.Get("prefix"); d.Prefix != "" && d.Prefix != want && decoded != want {
		return false
	}
	repeats := d.IsTruncated && d.NextContinuationToken == query.Get("continuation-token")
	return !repeats && d.KeyCount <= len(d.Contents)+len(d.CommonPrefixes)
}
