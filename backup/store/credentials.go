package store

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net"
	"net/http"
	"net/url"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/minio/minio-go/v7/pkg/credentials"
	"gopkg.in/ini.v1"

	"github.com/latchkey-db/latchkey/internal/base/bounded"
	"github.com/latchkey-db/latchkey/internal/base/timing"
)

// credentialsTimeout bounds one refresh. It is below reconnectAfter, so that a download reports the right cause.
const credentialsTimeout = 20 * time.Second

// credentialsAttempts bounds the attempts of one refresh. Their pauses add up to about six seconds.
const credentialsAttempts = 7

const (
	webTokenVariable    = "AWS_WEB_IDENTITY_TOKEN_FILE"
	relativeURIVariable = "AWS_CONTAINER_CREDENTIALS_RELATIVE_URI"
	fullURIVariable     = "AWS_CONTAINER_CREDENTIALS_FULL_URI"
)

// agentHosts are the ECS and EKS agents, which serve credentials without TLS.
var agentHosts = []string{"localhost", "169.254.170.2", "169.254.170.23", "fd00:ec2::23"}

// fetcher gets fresh credentials. Each call uses its own provider, because a call that hangs is abandoned.
type fetcher func(*credentials.CredContext) (credentials.Value, error)

// chooseCredentials selects one source from the settings alone. A source that fails never falls back to another.
func chooseCredentials(env map[string]string, region string, instance bool, transport *http.Transport) (_ *credentials.Credentials, err error) {
	direct := transport.Clone()
	direct.Proxy = nil // a proxy would reach its own machine's agent
	p := &provider{transport: transport, calls: make(blocking, maxBlocked)}
	switch id, secret := env["AWS_ACCESS_KEY_ID"], env["AWS_SECRET_ACCESS_KEY"]; {
	case instance:
		p.source, p.transport = "instance metadata", direct
		p.fetch, err = fromInstance(env)
	case id != "" && secret != "":
		return credentials.NewStaticV4(id, secret, env["AWS_SESSION_TOKEN"]), nil
	case id != "" || secret != "":
		err = errors.New("incomplete S3 credentials; set both AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY")
	case env[webTokenVariable] != "":
		p.source = "the web identity"
		p.fetch, err = fromWebIdentity(env, region)
	case env["AWS_SHARED_CREDENTIALS_FILE"] != "" || env["AWS_PROFILE"] != "":
		p.source = cmp.Or(env["AWS_SHARED_CREDENTIALS_FILE"], filepath.Join(cmp.Or(env["HOME"], env["USERPROFILE"], "/"), ".aws", "credentials"))
		p.fetch = fromFile(p.source, cmp.Or(env["AWS_PROFILE"], "default"))
	case env[relativeURIVariable] != "" || env[fullURIVariable] != "":
		p.source, p.transport = "the container agent", direct
		p.fetch, err = fromContainer(env)
	default:
		err = errors.New("no S3 credentials; set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, " + webTokenVariable +
			", AWS_SHARED_CREDENTIALS_FILE or " + fullURIVariable + ", or add credentials=instance to the URL")
	}
	return credentials.New(p), err
}

func fromInstance(env map[string]string) (fetcher, error) {
	// credentials.IAM prefers these variables to its fields.
	for _, name := range []string{webTokenVariable, relativeURIVariable, fullURIVariable} {
		if env[name] != "" {
			return nil, fmt.Errorf("credentials=instance conflicts with %s; remove one of them", name)
		}
	}
	return func(cc *credentials.CredContext) (credentials.Value, error) {
		iam := credentials.IAM{Endpoint: strings.TrimSuffix(env["AWS_EC2_METADATA_SERVICE_ENDPOINT"], "/")}
		return iam.RetrieveWithCredContext(cc)
	}, nil
}

func fromWebIdentity(env map[string]string, region string) (fetcher, error) {
	endpoint := cmp.Or(env["AWS_ENDPOINT_URL_STS"], env["AWS_ENDPOINT_URL"])
	if endpoint == "" && env["AWS_ROLE_ARN"] == "" {
		return nil, errors.New(webTokenVariable + " needs AWS_ROLE_ARN, or AWS_ENDPOINT_URL_STS for a service other than Amazon's")
	}
	// credentials.IAM would use the process's variables and the token without trimming them.
	endpoint = cmp.Or(endpoint, stsEndpoint(cmp.Or(env["AWS_REGION"], region)))
	readToken := func() (*credentials.WebIdentityToken, error) {
		token, err := bounded.ReadText(env[webTokenVariable], bounded.Settings)
		return &credentials.WebIdentityToken{Token: strings.TrimSpace(token)}, err
	}
	return func(cc *credentials.CredContext) (credentials.Value, error) {
		sts := credentials.STSWebIdentity{STSEndpoint: endpoint, RoleARN: env["AWS_ROLE_ARN"], GetWebIDTokenExpiry: readToken}
		if sts.RoleARN != "" {
			sts.Client = &http.Client{Transport: withSessionName(cc.Client.Transport, cmp.Or(env["AWS_ROLE_SESSION_NAME"], "latchkey"))}
		}
		return sts.RetrieveWithCredContext(cc)
	}, nil
}

// stsEndpoint returns the address of Amazon's token service for a region, which may be empty.
func stsEndpoint(region string) string {
	switch {
	case region == "":
		return credentials.DefaultSTSRoleEndpoint
	case strings.HasPrefix(region, "cn-"):
		return "https://sts." + region + ".amazonaws.com.cn"
	}
	return "https://sts." + region + ".amazonaws.com"
}

// withSessionName sets the session name in a request's form, because credentials.STSWebIdentity does not export it.
func withSessionName(next http.RoundTripper, name string) roundTripper {
	return func(r *http.Request) (*http.Response, error) {
		if r.Body == nil { // a redirect has turned the request into a GET
			return next.RoundTrip(r)
		}
		r = r.Clone(r.Context())
		if err := errors.Join(r.ParseForm(), r.Body.Close()); err != nil {
			return nil, err
		}
		r.PostForm.Set("RoleSessionName", name)
		form := r.PostForm.Encode()
		r.Body, r.ContentLength, r.GetBody = io.NopCloser(strings.NewReader(form)), int64(len(form)), nil
		return next.RoundTrip(r)
	}
}

// fromFile returns keys without an expiration, so every request rereads the file.
func fromFile(path, profile string) fetcher {
	return func(cc *credentials.CredContext) (credentials.Value, error) {
		text, err := bounded.ReadText(path, bounded.Settings)
		if err != nil {
			return credentials.Value{}, err
		}
		if keys := profileKeys(text, profile); keys.AccessKeyID != "" && keys.SecretAccessKey != "" {
			return keys, nil
		}
		// Only the library implements SSO and credential_process, and it takes only a path.
		file := credentials.FileAWSCredentials{Filename: path, Profile: profile}
		value, err := file.RetrieveWithCredContext(cc)
		if err != nil && !errors.As(err, new(*fs.PathError)) { // a syntax error quotes its line, which may be the secret
			err = fmt.Errorf("cannot use profile %q; check the file's syntax, aws_access_key_id and aws_secret_access_key", profile)
		}
		return value, err
	}
}

// profileKeys returns the keys of a profile in a credentials file. They are empty if it has none, or the file is invalid.
func profileKeys(text, profile string) credentials.Value {
	file, err := ini.Load([]byte(text))
	if err != nil {
		return credentials.Value{}
	}
	if !file.HasSection(profile) {
		profile = "profile " + profile // as in AWS's configuration file
	}
	section := file.Section(profile)
	return credentials.Value{
		AccessKeyID: section.Key("aws_access_key_id").String(), SecretAccessKey: section.Key("aws_secret_access_key").String(),
		SessionToken: section.Key("aws_session_token").String(), SignerType: credentials.SignatureV4,
	}
}

func fromContainer(env map[string]string) (fetcher, error) {
	endpoint := env[fullURIVariable]
	if relative := env[relativeURIVariable]; relative != "" {
		endpoint = credentials.DefaultECSRoleEndpoint + "/" + strings.TrimPrefix(relative, "/")
	}
	u, err := url.Parse(endpoint)
	if err != nil || u.Scheme != "https" && !slices.Contains(agentHosts, u.Hostname()) && !net.ParseIP(u.Hostname()).IsLoopback() {
		return nil, errors.New(fullURIVariable + " must use https, a loopback address or the address of the ECS or EKS agent")
	}
	return func(cc *credentials.CredContext) (credentials.Value, error) {
		// Any relative URI makes the provider call Endpoint with the token. With a full URI, it would take the token
		// for a file name and ignore AuthorizationTokenFile.
		iam := credentials.IAM{Endpoint: endpoint}
		iam.Container.CredentialsRelativeURI, iam.Container.AuthorizationToken = "/", env["AWS_CONTAINER_AUTHORIZATION_TOKEN"]
		if path := env["AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE"]; path != "" {
			token, err := bounded.ReadText(path, bounded.Settings)
			if err != nil {
				return credentials.Value{}, err
			}
			iam.Container.AuthorizationToken = strings.TrimSpace(token)
		}
		iam.Client = &http.Client{Transport: withToken(cc.Client.Transport, iam.Container.AuthorizationToken)}
		return iam.RetrieveWithCredContext(cc)
	}, nil
}

type roundTripper func(*http.Request) (*http.Response, error)

// RoundTrip implements http.RoundTripper.
func (f roundTripper) RoundTrip(r *http.Request) (*http.Response, error) { return f(r) }

// withToken replaces a request's token, because credentials.IAM prefers the untrimmed AWS_CONTAINER_AUTHORIZATION_TOKEN to its fields.
func withToken(next http.RoundTripper, token string) roundTripper {
	return func(r *http.Request) (*http.Response, error) {
		if r.Header.Get("Authorization") != "" { // a redirect to another host has none
			r = r.Clone(r.Context())
			r.Header.Set("Authorization", token)
		}
		return next.RoundTrip(r)
	}
}

// provider adds a timeout, retries and validation to a fetcher. credentials.Credentials serializes its calls.
type provider struct {
	credentials.Expiry

	source    string
	fetch     fetcher
	transport http.RoundTripper
	calls     blocking
}

// Retrieve implements credentials.Provider.
func (p *provider) Retrieve() (credentials.Value, error) {
	return p.RetrieveWithCredContext(&credentials.CredContext{})
}

// RetrieveWithCredContext implements credentials.Provider.
func (p *provider) RetrieveWithCredContext(cc *credentials.CredContext) (credentials.Value, error) {
	ctx, cancel := context.WithTimeout(cmp.Or(cc.Context, context.Background()), credentialsTimeout)
	defer cancel()
	var value credentials.Value
	err := p.calls.run(ctx, func() (err error) {
		value, err = p.fetchWithRetries(ctx)
		if err == nil && (value.AccessKeyID == "" || value.SecretAccessKey == "") {
			return errors.New("the keys are empty") // minio-go would send anonymous requests
		}
		return err
	})
	if err != nil {
		// The cause is not wrapped: a missing token file must not look like a missing bucket or backup.
		return credentials.Value{}, fmt.Errorf("get S3 credentials from %s: %s", p.source, err.Error())
	}
	p.SetExpiration(value.Expiration, credentials.DefaultExpiryWindow)
	return value, nil
}

// fetchWithRetries retries a failed request unless it was denied. That includes status 400, with which STS reports
// throttling and an unreachable identity provider. It observes the transport, because minio-go's errors lack the status.
func (p *provider) fetchWithRetries(ctx context.Context) (credentials.Value, error) {
	backoff := timing.Backoff{First: firstPause, Max: lastPause}
	for attempt := 1; ; attempt++ {
		transient := false
		client := &http.Client{Transport: roundTripper(func(r *http.Request) (*http.Response, error) {
			resp, err := p.transport.RoundTrip(r)
			transient = err != nil || resp.StatusCode != http.StatusUnauthorized && resp.StatusCode != http.StatusForbidden
			return resp, err
		})}
		value, err := p.fetch(&credentials.CredContext{Client: client, Context: ctx})
		if err == nil || !transient || attempt == credentialsAttempts || !timing.Sleep(ctx, backoff.Next()) {
			return value, err
		}
	}
}
