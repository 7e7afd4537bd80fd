package store

import (
	"bytes"
	"context"
	"crypto/md5"
	"encoding/base64"
	"fmt"
	"io"
	"time"

	"github.com/minio/minio-go/v7"
)

const (
	// partBytes is the memory that an upload uses. With maxParts, it limits a backup to 156 GiB.
	partBytes = 16 << 20
	maxParts  = 10_000
	// abortTimeout bounds the cleanup of a failed upload.
	abortTimeout = 10 * time.Second
)

// Put implements Store. It sends MD5 headers, which buckets with object lock require.
func (b *bucket) Put(ctx context.Context, name string, r io.Reader, size int64) error {
	key := b.prefix + name
	if size >= 0 {
		_, err := b.client.PutObject(ctx, b.name, key, r, size, minio.PutObjectOptions{PartSize: partBytes, SendContentMd5: true})
		return err
	}
	// PutObject never uses multipart uploads for Google Cloud Storage, although the service supports them.
	core := minio.Core{Client: b.client}
	upload, err := core.NewMultipartUpload(ctx, b.name, key, minio.PutObjectOptions{})
	if err != nil {
		return err
	}
	parts, err := b.putParts(ctx, key, upload, r)
	if err == nil {
		_, err = core.CompleteMultipartUpload(ctx, b.name, key, upload, parts, minio.PutObjectOptions{})
	}
	if err != nil {
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), abortTimeout)
		defer cancel()
		_ = core.AbortMultipartUpload(ctx, b.name, key, upload) // the bucket's lifecycle rule is the fallback
	}
	return err
}

func (b *bucket) putParts(ctx context.Context, key, upload string, r io.Reader) (parts []minio.CompletePart, _ error) {
	buf := bytes.NewBuffer(make([]byte, 0, partBytes+bytes.MinRead))
	for number := 1; ; number++ {
		buf.Reset()
		size, err := buf.ReadFrom(io.LimitReader(r, partBytes))
		if err != nil || size == 0 && number > 1 {
			return parts, err
		}
		if number > maxParts {
			return nil, fmt.Errorf("the backup exceeds %d GiB; back up to a directory instead", maxParts*partBytes>>30)
		}
		sum := md5.Sum(buf.Bytes())
		part, err := minio.Core{Client: b.client}.PutObjectPart(ctx, b.name, key, upload, number, bytes.NewReader(buf.Bytes()), size,
			minio.PutObjectPartOptions{Md5Base64: base64.StdEncoding.EncodeToString(sum[:])})
		if err != nil {
			return nil, err
		}
		parts = append(parts, minio.CompletePart{PartNumber: number, ETag: part.ETag})
	}
}
