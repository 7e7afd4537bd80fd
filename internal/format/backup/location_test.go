package backup

import (
	"strings"
	"testing"
)

func TestParseLocation(t *testing.T) {
	for text, want := range map[string]Location{
		"backups":             {Path: "backups"},
		"file:///var/backups": {Path: "/var/backups"},
		"s3://b":              {Bucket: "b"},
		"s3://b//x/a%40b/":    {Bucket: "b", Path: "x/a@b"},
		"s3://b/x?region=r&endpoint=http://127.0.0.1:1": {Bucket: "b", Path: "x", Endpoint: "http://127.0.0.1:1", Region: "r"},
		"s3://b?region=r&credentials=instance":          {Bucket: "b", Region: "r", InstanceCredentials: true},
	} {
		for _, s := range []string{text, want.String()} {
			if got, err := ParseLocation(s); got != want || err != nil {
				t.Errorf("%s: %#v, %v", s, got, err)
			}
		}
	}
	for _, text := range []string{
		"s3://", "s3:/b", "gs://b", "file://backups", "s3://host:9000/b", "s3://b?endpoint=host", "s3://b?endpoint=http://host/b",
		"s3://id:hunter2@b", "s3://id:/hunter2@b", "s3://b?secret=hunter2", "s3://b?credentials=hunter2", "s3://b?endpoint=http://id:hunter2%40host",
	} {
		if _, err := ParseLocation(text); err == nil || strings.Contains(err.Error(), "hunter2") {
			t.Errorf("%s: %v", text, err)
		}
	}
}
