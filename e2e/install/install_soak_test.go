//go:build integration && deploy && soak

package install

import (
	"path/filepath"
	"strings"
	"testing"
)

// As a dependency, the server shares no compiled packages with the checkout.
func TestServerAsAModule(t *testing.T) {
	u := newUser(t, installPage)
	u.Run("go-setup")
	u.Run("go-install")
	if out := u.run(filepath.Join(u.run("go", "env", "GOPATH"), "bin", "latchkey"), "version"); !strings.HasPrefix(out, "latchkey ") {
		t.Errorf("latchkey version prints %q", out)
	}
}

func TestJavaClient(t *testing.T) {
	u := newUser(t, "develop/java.md")
	repository := filepath.Join(t.TempDir(), "repository")
	u.Run("install", "mvn ", absolute(t, root+"/.ci/java")+" mvn "+repository+" ")
	jars, err := filepath.Glob(filepath.Join(repository, "io/latchkey/latchkey-client/*/*[0-9].jar"))
	if err != nil || len(jars) != 1 {
		t.Fatalf("the local Maven repository has the jars %q: %v", jars, err)
	}
	for _, name := range []string{"core", "databind", "annotations"} {
		jars = append(jars, "/usr/share/java/jackson-"+name+".jar")
	}
	u.saveExample("Example.java", "develop/java.md", "java")
	wantToken(t, u.run("java", "-cp", strings.Join(jars, ":"), "Example.java"))
}
