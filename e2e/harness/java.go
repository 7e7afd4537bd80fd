package harness

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
)

// JavaVariable names a directory that `.ci/java build` has filled. Without it, tests build the Java client.
const JavaVariable = "LATCHKEY_E2E_JAVA"

// Java returns the command line that runs a class of the Java client's test programs, with further jars on
// the class path. Call it from a package directly under e2e.
func Java(class string, jars ...string) ([]string, error) {
	classpath, err := javaClasspath()
	if err != nil {
		return nil, fmt.Errorf("build the Java client: %w", err)
	}
	classpath = strings.Join(append([]string{classpath}, jars...), string(filepath.ListSeparator))
	// The flags reduce the CPU time of starting a JVM.
	return []string{"java", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-XX:-UsePerfData", "-cp", classpath, class}, nil
}

var javaClasspath = sync.OnceValues(func() (string, error) {
	err := dependOn("../../clients/java/src")
	if err != nil {
		return "", err
	}
	dir := os.Getenv(JavaVariable)
	if dir == "" {
		if dir, err = Dir("latchkey-java-"); err != nil {
			return "", err
		}
		if out, err := exec.Command("../../.ci/java", "build", dir).CombinedOutput(); err != nil {
			return "", fmt.Errorf("%w: %s", err, out)
		}
	}
	classpath, err := os.ReadFile(filepath.Join(dir, "classpath"))
	return strings.TrimSpace(string(classpath)), err
})
