package store

import (
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/minio/minio-go/v7/pkg/credentials"

	"github.com/latchkey-db/latchkey/internal/test/testtext"
)

// mockAWS issues access keys that are named after the presented token. A listing returns its request's credentials.
type mockAWS struct {
	lifetime time.Duration
	issued   atomic.Int32
	// outage, unless nil, serves the first request.
	outage   http.HandlerFunc
	requests atomic.Int32
}

func (m *mockAWS) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	const asJSON = `{"Code":"Success","AccessKeyId":%q,"SecretAccessKey":"s","Token":"session","Expiration":%q}`
	const asXML = `<AssumeRoleWithWebIdentityResponse xmlns="https://sts.amazonaws.com/doc/2011-06-15/"><AssumeRoleWithWebIdentityResult><Credentials>
		<AccessKeyId>%s</AccessKeyId><SecretAccessKey>s</SecretAccessKey><SessionToken>session</SessionToken><Expiration>%s</Expiration>
		</Credentials></AssumeRoleWithWebIdentityResult></AssumeRoleWithWebIdentityResponse>`
	issue := func(format, key string) {
		m.issued.Add(1)
		fmt.Fprintf(w, format, key, time.Now().Add(m.lifetime).Format(time.RFC3339))
	}
	if m.requests.Add(1) == 1 && m.outage != nil {
		m.outage(w, r)
		return
	}
	switch r.URL.Path {
	case "/sts":
		issue(asXML, r.FormValue("RoleArn")+strings.TrimPrefix(r.FormValue("RoleSessionName"), "latchkey")+r.FormValue("WebIdentityToken"))
	case "/agent":
		issue(asJSON, r.Header.Get("Authorization"))
	case credentials.TokenPath:
		io.WriteString(w, "imds")
	case credentials.DefaultIAMSecurityCredsPath:
		io.WriteString(w, "role")
	case credentials.DefaultIAMSecurityCredsPath + "role":
		issue(asJSON, r.Header.Get(credentials.TokenRequestHeader))
	case "/backups/":
		key, _, _ := strings.Cut(strings.TrimPrefix(r.Header.Get("Authorization"), "AWS4-HMAC-SHA256 Credential="), "/")
		fmt.Fprintf(w, "<ListBucketResult><Contents><Key>%s,%s</Key></Contents></ListBucketResult>", key, r.Header.Get("X-Amz-Security-Token"))
	default:
		serveError(w, http.StatusForbidden, "AccessDenied")
	}
}

// open points every endpoint at the mock. It also sets the process's variables, which minio-go reads by itself.
func (m *mockAWS) open(t *testing.T, query, variables string) (_ *bucket, file string) {
	t.Helper()
	for _, entry := range os.Environ() {
		if name, _, _ := strings.Cut(entry, "="); strings.HasPrefix(name, "AWS_") {
			t.Setenv(name, "")
		}
	}
	server, home := httptest.NewServer(m), t.TempDir()
	file = filepath.Join(home, ".aws", "credentials")
	check(t, os.Mkdir(filepath.Dir(file), 0o700))
	t.Setenv("HOME", home)
	for entry := range strings.FieldsSeq("AWS_EC2_METADATA_SERVICE_ENDPOINT=$URL/ AWS_ENDPOINT_URL_STS=$URL/sts " + variables) {
		name, value, _ := strings.Cut(entry, "=")
		t.Setenv(name, strings.NewReplacer("$URL", server.URL, "$FILE", file, "$NL", "\n").Replace(value))
	}
	return openBucket(t, "s3://backups?region=r&endpoint="+server.URL+query, os.Environ(), confinedTo(t, server)), file
}

const (
	webIdentity = " AWS_WEB_IDENTITY_TOKEN_FILE=$FILE AWS_ROLE_ARN=arn "
	agent       = " AWS_CONTAINER_CREDENTIALS_FULL_URI=$URL/agent "
	podIdentity = agent + "AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE=$FILE "
	sharedFile  = " AWS_SHARED_CREDENTIALS_FILE=$FILE "
	profiles    = "[default]\naws_access_key_id=d#\naws_secret_access_key=s\n[p]\naws_access_key_id=p#\naws_secret_access_key=s\naws_session_token=t"
)

// A # stands for a number that changes when the file is rotated.
func TestCredentialSources(t *testing.T) {
	for name, test := range map[string]struct{ query, variables, file, want string }{
		"static keys first": {"", strings.Join(staticKeys, " ") + webIdentity + podIdentity + sharedFile, "", "static,"},
		"web identity":      {"", webIdentity + podIdentity + sharedFile, "jwt#", "arnjwt#,session"},
		"file":              {"", sharedFile + podIdentity, profiles, "d#,"},
		"profile":           {"", "AWS_PROFILE=p", profiles, "p#,t"},
		"pod identity":      {"", podIdentity, "jwt#\n", "jwt#,session"},
		"container token":   {"", agent + "AWS_CONTAINER_AUTHORIZATION_TOKEN=fixed", "", "fixed,session"},
		"token file first":  {"", podIdentity + "AWS_CONTAINER_AUTHORIZATION_TOKEN=fixed", "jwt#", "jwt#,session"},
		"newline in token":  {"", agent + "AWS_CONTAINER_AUTHORIZATION_TOKEN=fixed$NL", "", "fixed,session"},
		"newline in path":   {"", agent + "AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE=$FILE$NL", "jwt#", "jwt#,session"},
		"newline in web":    {"", webIdentity, "jwt#\n", "arnjwt#,session"},
		"newline in role":   {"", "AWS_WEB_IDENTITY_TOKEN_FILE=$FILE$NL AWS_ROLE_ARN=arn$NL AWS_ROLE_SESSION_NAME=s$NL", "jwt#", "arnsjwt#,session"},
		"instance":          {"&credentials=instance", strings.Join(staticKeys, " "), "", "imds,session"},
	} {
		t.Run(name, func(t *testing.T) {
			b, file := (&mockAWS{lifetime: -time.Hour}).open(t, test.query, test.variables)
			for _, n := range []string{"1", "2"} {
				check(t, os.WriteFile(file, []byte(strings.ReplaceAll(test.file, "#", n)), 0o600))
				if got, err := b.List(t.Context(), ""); err != nil || got[0] != strings.ReplaceAll(test.want, "#", n) {
					t.Errorf("request %s was signed with %q: %v", n, got, err)
				}
			}
		})
	}
}

func TestCredentialFilesAsEditorsSaveThem(t *testing.T) {
	for _, test := range []struct{ variables, file, want string }{
		{sharedFile + "AWS_PROFILE=p", strings.ReplaceAll(profiles, "#", "1") + "\n", "p1,t"}, {webIdentity, "jwt\n", "arnjwt,session"}, {podIdentity, "jwt\n", "jwt,session"},
	} {
		for form, content := range testtext.Variants(test.file) {
			t.Run(form, func(t *testing.T) {
				b, file := (&mockAWS{lifetime: -time.Hour}).open(t, "", test.variables)
				check(t, os.WriteFile(file, []byte(content), 0o600))
				if got, err := b.List(t.Context(), ""); err != nil || got[0] != test.want {
					t.Errorf("the request was signed with %q: %v", got, err)
				}
			})
		}
	}
}

// Neither another source nor an empty destination may stand in for a source that fails.
func TestFailingCredentials(t *testing.T) {
	for name, test := range map[string]struct{ variables, file string }{
		"no web token":       {webIdentity + agent, ""},
		"rejected web token": {webIdentity + "AWS_ENDPOINT_URL_STS=$URL/deny", "hunter2"},
		"no pod token":       {podIdentity, ""},
		"rejected pod token": {podIdentity + "AWS_CONTAINER_CREDENTIALS_FULL_URI=$URL/deny", "hunter2"},
		"no file":            {sharedFile + agent, ""},
		"empty profile":      {sharedFile, "[default]"},
		"syntax error":       {sharedFile, "[default]\naws_secret_access_key hunter2"},
	} {
		t.Run(name, func(t *testing.T) {
			var aws mockAWS
			b, file := aws.open(t, "", test.variables)
			if test.file != "" {
				check(t, os.WriteFile(file, []byte(test.file), 0o600))
			}
			_, _, err := Highest(t.Context(), b)
			if text := fmt.Sprint(err); !strings.Contains(text, "get S3 credentials") || strings.Contains(text, "hunter2") || aws.issued.Load() > 0 || aws.requests.Load() > 1 {
				t.Errorf("%d keys issued: %v", aws.issued.Load(), err)
			}
		})
	}
}

func TestCredentialsRefreshEarlyAndTimeOut(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		issued := make(chan struct{}, 1)
		c := credentials.New(&provider{calls: make(blocking, maxBlocked), fetch: func(*credentials.CredContext) (credentials.Value, error) {
			issued <- struct{}{} // the second call hangs
			return credentials.Value{AccessKeyID: "id", SecretAccessKey: "s", Expiration: time.Now().Add(time.Hour)}, nil
		}})
		for range 2 {
			_, err := c.GetWithContext(nil)
			check(t, err)
			time.Sleep(25 * time.Minute)
		}
		if _, err := c.GetWithContext(nil); err == nil {
			t.Error("no refresh after 50 minutes")
		}
		<-issued
	})
}

func TestCredentialsOutlastAnOutage(t *testing.T) {
	for variables, query := range map[string]string{webIdentity: "", podIdentity: "", "": "&credentials=instance"} {
		for i, outage := range []http.HandlerFunc{failing(503, "Unavailable"), failing(400, "Throttling"), cut} {
			b, file := (&mockAWS{outage: outage}).open(t, query, variables)
			check(t, os.WriteFile(file, []byte("jwt"), 0o600))
			if _, err := b.List(t.Context(), ""); err != nil {
				t.Errorf("outage %d: %v", i, err)
			}
		}
	}
}
