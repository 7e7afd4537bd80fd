package store

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"net/http"
	"slices"
	"strings"

	"github.com/minio/minio-go/v7"
	"github.com/minio/minio-go/v7/pkg/s3utils"

	"github.com/latchkey-db/latchkey/internal/format/backup"
)

// bucket is a Store under a prefix of an S3 bucket.
type bucket struct {
	client *minio.Client
	name   string
	// prefix is empty or ends with a slash.
	prefix string
}

func newBucket(at backup.Location, environ []string, transport *http.Transport) (*bucket, error) {
	env := make(map[string]string)
	for _, entry := range environ {
		name, value, _ := strings.Cut(entry, "=")
		env[name] = strings.TrimSpace(value)
	}
	if err := s3utils.CheckValidBucketName(at.Bucket); err != nil {
		return nil, err
	}
	region := cmp.Or(at.Region, env["AWS_REGION"], env["AWS_DEFAULT_REGION"])
	endpoint := cmp.Or(at.Endpoint, env["AWS_ENDPOINT_URL_S3"], env["AWS_ENDPOINT_URL"])
	if endpoint == "" && region == "" {
		return nil, errors.New("no S3 service; add ?region=REGION for Amazon S3, or ?endpoint=URL for another service")
	}
	u, err := backup.ParseEndpoint(cmp.Or(endpoint, "https://s3."+region+".amazonaws.com"))
	if err != nil {
		return nil, err
	}
	if s3utils.IsGoogleEndpoint(*u) {
		region = cmp.Or(region, "auto") // looking it up would need a permission on the bucket
	}
	creds, err := chooseCredentials(env, region, at.InstanceCredentials, transport)
	if err != nil {
		return nil, err
	}
	client, err := minio.New(u.Host, &minio.Options{Creds: creds, Secure: u.Scheme == "https", Region: region, Transport: strictTransport{transport, at.Bucket}})
	if err != nil {
		return nil, fmt.Errorf("create S3 client: %w", err)
	}
	return &bucket{client, at.Bucket, strings.TrimPrefix(at.Path+"/", "/")}, nil
}

// List implements Store.
func (b *bucket) List(ctx context.Context, prefix string) ([]string, error) {
	sizes, err := b.sizes(ctx, prefix)
	return slices.Sorted(maps.Keys(sizes)), err
}

// Stat implements Store. It uses a listing, because the response to HEAD has no body to identify the service.
func (b *bucket) Stat(ctx context.Context, name string) (size int64, exists bool, _ error) {
	sizes, err := b.sizes(ctx, name)
	size, exists = sizes[name]
	return size, exists, err
}

// sizes lists the objects that start with a prefix.
func (b *bucket) sizes(ctx context.Context, prefix string) (map[string]int64, error) {
	sizes := make(map[string]int64)
	ctx, progress, stop := watch(ctx)
	defer stop()
	for o := range b.client.ListObjectsIter(ctx, b.name, minio.ListObjectsOptions{Prefix: b.prefix + prefix}) {
		if minio.ToErrorResponse(o.Err).Code == minio.NoSuchBucket {
			return nil, fmt.Errorf("%w: %w", o.Err, fs.ErrNotExist)
		}
		if o.Err != nil {
			return nil, cmp.Or(context.Cause(ctx), o.Err)
		}
		progress()
		sizes[strings.TrimPrefix(o.Key, b.prefix)] = o.Size
	}
	return sizes, context.Cause(ctx) // a cancelled listing may end without an error
}

// Delete implements Store.
func (b *bucket) Delete(ctx context.Context, name string) error {
	if err := b.client.RemoveObject(ctx, b.name, b.prefix+name, minio.RemoveObjectOptions{}); minio.ToErrorResponse(err).Code != minio.NoSuchKey {
		return err
	}
	return nil
}
