//go:build integration && clients

package contract

import (
	"fmt"
	"os"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/latchkey-db/latchkey/e2e/faults"
	"github.com/latchkey-db/latchkey/e2e/harness"
	"github.com/latchkey-db/latchkey/internal/test/testenv"
)

func TestMain(m *testing.M) {
	var err error
	switch {
	case os.Getenv(goWorkerEnv) != "":
		err = runGoWorker(os.Args[1:])
	case os.Getenv(commandWorkerEnv) != "":
		err = runCommandWorker(os.Args[1:])
	default:
		os.Exit(harness.Run(m))
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}

// language describes a client's worker.
type language struct {
	name string
	grpc bool
	env  []string
	// command returns the worker's command line without its arguments.
	command func(*testing.T) []string
	// cycleCalls is the number of calls that acquire and release a free lock.
	cycleCalls int
	// blockCalls are the requests of a warm client's block under a free lock, as the meter names them.
	blockCalls []string
	// reportsFirstName is set if the listener gets only the first name of several locks, as released programs may expect.
	reportsFirstName bool
	// stopsEarly is set if the holder is told to stop a quarter of the TTL before its lease can expire.
	stopsEarly bool
	// extra are scenarios for this client alone.
	extra []scenario
	// lacks matches the names of the scenarios that need a call which this client does not have.
	lacks *regexp.Regexp
}

func (l language) has(feature string) bool { return l.lacks == nil || !l.lacks.MatchString(feature) }

// applicable removes the scenarios that the client cannot run.
func (l language) applicable(all []scenario) []scenario {
	return slices.DeleteFunc(all, func(s scenario) bool { return !l.has(s.name) })
}

var languages = []language{
	{
		name: "go", grpc: true, env: []string{goWorkerEnv + "=1"}, command: goCommand, cycleCalls: 2,
		blockCalls: []string{"acquire", "release"},
		extra:      []scenario{{"many_waiters", manyGoWaiters}, {"watch_frozen", goWatchLeavesFrozenNode}},
	},
	{
		name: "python", env: []string{"PYTHONPATH=../../clients/python/src"}, command: pythonCommand, cycleCalls: 2, reportsFirstName: true,
		blockCalls: []string{"acquire", "release"},
	},
	{name: "java", command: javaCommand, cycleCalls: 2, blockCalls: []string{"acquire", "release"}},
	{
		name: "typescript", command: typeScriptCommand, cycleCalls: 2, blockCalls: []string{"acquire", "release"},
		extra: eventLoopScenarios(), lacks: typeScriptLacks,
	},
	{
		name: "command", grpc: true, env: []string{commandWorkerEnv + "=1"}, command: commandCommand, stopsEarly: true,
		blockCalls: []string{"opensession", "acquire", "range", "leaserevoke"},
		extra:      []scenario{{"abort_block", func(e *env) { abortKeepsLock(e, "block") }}}, lacks: commandLacks,
	},
}

func goCommand(t *testing.T) []string {
	t.Helper()
	self, err := os.Executable()
	check(t, err)
	return []string{self}
}

func pythonCommand(*testing.T) []string {
	return []string{"/usr/bin/python3", "-B", "testdata/worker.py"}
}

func javaCommand(t *testing.T) []string {
	t.Helper()
	command, err := harness.Java("io.latchkey.ContractWorker")
	check(t, err)
	return command
}

type scenario struct {
	name string
	run  func(*env)
}

// TestContract runs the languages one after the other, and all scenarios of a language concurrently. The long
// waits behind the documented nginx configuration run meanwhile.
func TestContract(t *testing.T) {
	t.Parallel()
	// With several shards, a session's lease is often on another shard than its lock.
	shared := startCluster(t, "--initial-splits", faults.Splits(testenv.Sized(2, 4)))
	foreign := startNodes(t, 1)
	var recipe sync.WaitGroup
	defer recipe.Wait()
	recipe.Go(func() { t.Run("recipe", func(t *testing.T) { runRecipe(t, shared) }) })
	for _, lang := range languages {
		t.Run(lang.name, func(t *testing.T) {
			command := lang.command(t)
			// t.Parallel would run only one scenario per core, and they mostly wait.
			var routes sync.WaitGroup
			defer routes.Wait()
			for _, route := range []string{"direct", "nginx"} {
				routes.Go(func() {
					t.Run(route, func(t *testing.T) {
						base := env{lang: lang, command: command, nginx: route == "nginx", cluster: shared, foreign: foreign}
						runScenarios(t, base, lang.applicable(base.scenarios()))
					})
				})
			}
		})
	}
}

// scenarios returns those of a language and a route.
func (e *env) scenarios() []scenario {
	all := slices.Concat(failoverScenarios(), lossScenarios(), retryScenarios(), reuseScenarios(), exitScenarios(), leadScenarios(), e.lang.extra)
	if e.nginx {
		return all // the others have their own proxy or do not depend on one
	}
	return slices.Concat(all, transientScenarios(), holdScenarios(), listenerScenarios(), fleetScenarios(), electScenarios(),
		stopScenarios(), causeScenarios(), e.transportScenarios(), nameScenarios(), clusterScenarios(), []scenario{{"round_trips", roundTrips}})
}

func runScenarios(t *testing.T, base env, scenarios []scenario) {
	t.Helper()
	var running sync.WaitGroup
	defer running.Wait()
	for _, s := range scenarios {
		running.Go(func() {
			t.Run(s.name, func(t *testing.T) {
				e := base
				e.T, e.name = t, strings.ReplaceAll(t.Name(), "/", ".")
				s.run(&e)
			})
		})
	}
}

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
