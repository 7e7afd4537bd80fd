// Package seaweedfs runs an S3 service for tests.
package seaweedfs

import (
	"bytes"
	"context"
	"errors"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	"github.com/minio/minio-go/v7"
	"github.com/minio/minio-go/v7/pkg/credentials"

	"github.com/latchkey-db/latchkey/e2e/harness"
)

// Key and Secret are the credentials of Serve.
const (
	Key    = "tester"
	Secret = "s3-secret-of-the-test"
)

// ExportCredentials puts Key and Secret into the environment. Call it from TestMain.
func ExportCredentials() error {
	return errors.Join(os.Setenv("AWS_ACCESS_KEY_ID", Key), os.Setenv("AWS_SECRET_ACCESS_KEY", Secret), os.Unsetenv("AWS_SESSION_TOKEN"))
}

// Serve starts an S3 service on loopback with the bucket "backups".
func Serve(t *testing.T) (endpoint string) {
	t.Helper()
	dir, err := harness.Dir("weed")
	harness.Must(t, dir, err)
	const users = `{"identities":[{"name":"t","credentials":[{"accessKey":"` + Key + `","secretKey":"` + Secret + `"}],"actions":["Admin"]}]}`
	harness.Must(t, dir, os.WriteFile(filepath.Join(dir, "s3.json"), []byte(users), 0o600))
	args := []string{
		"-logtostderr", "server", "-dir=" + dir, "-ip=127.0.0.1", "-ip.bind=127.0.0.1", "-master.telemetry=false", "-master.peers=none",
		"-master.volumeSizeLimitMB=8192", "-volume.max=32", "-volume.minFreeSpace=0",
		"-s3", "-s3.config=s3.json", "-s3.port.iceberg=0", "-s3.localSocket=s3.sock", "-filer.localSocket=filer.sock",
	}
	addrs := make(map[string]string)
	for _, service := range []string{"master", "volume", "filer", "s3"} {
		for _, flag := range []string{".port.grpc=", ".port="} {
			addrs[service] = harness.FreeAddr(t)
			_, port, _ := net.SplitHostPort(addrs[service])
			args = append(args, "-"+service+flag+port)
			t.Cleanup(func() { _ = os.Remove("/tmp/seaweedfs-" + service + "-grpc-" + port + ".sock") }) // no flag moves it
		}
	}
	var log bytes.Buffer
	weed := exec.CommandContext(t.Context(), "weed", args...)
	weed.Dir, weed.Env, weed.Stderr = dir, []string{"HOME=" + dir, "TMPDIR=" + dir}, &log
	if err := weed.Start(); err != nil {
		t.Fatalf("%v; install .ci/conda-integration-packages", err)
	}
	t.Cleanup(func() {
		_ = weed.Wait()
		if t.Failed() {
			t.Logf("log of SeaweedFS:\n%s", &log)
		}
	})
	client, err := minio.New(addrs["s3"], &minio.Options{Creds: credentials.NewStaticV4(Key, Secret, ""), MaxRetries: 1})
	harness.Must(t, client, err)
	ctx, cancel := context.WithTimeout(t.Context(), harness.LongWait)
	defer cancel()
	harness.Must(t, 0, harness.UntilDone(ctx, func() error { return client.MakeBucket(ctx, "backups", minio.MakeBucketOptions{}) }))
	// After the first upload, SeaweedFS stalls others until it is 15 seconds old. A stalled backup would also delay the next one.
	for range 2 {
		_, err := client.PutObject(ctx, "backups", "warm-up", bytes.NewReader([]byte{0}), 1, minio.PutObjectOptions{})
		harness.Must(t, 0, err)
	}
	return "http://" + addrs["s3"]
}
