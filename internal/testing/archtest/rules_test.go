package archtest

import (
	"slices"
)

// module is the import path prefix of this module's packages.
const module = "github.com/sidestep-dev/sidestep"

// rule restricts imports. Its patterns are import paths, without this module's prefix. A trailing "/..." includes subpackages.
type rule struct {
	// name states the rule and names its subtest. instead is the advice printed for a violation.
	name, instead string
	// The rule applies to packages that match a pattern in "of" and none in "except".
	of, except []string
	// deep extends the rule to transitive imports.
	deep bool
	// "never" is a denylist of imports. "only", if set, is an allowlist that is used instead.
	never, only []string
	// unless lists exceptions to the denylist.
	unless []string
	// later allows the rule to match no packages yet.
	later bool
}

// std stands for the standard library in rule.only.
const std = "std"

var (
	kubernetes = []string{"k8s.io/...", "sigs.k8s.io/...", "knative.dev/..."}
	backends   = []string{
		"channel/backend/faultbackend/...", "channel/backend/kafkabackend/...", "channel/backend/membackend/...",
		"channel/backend/natsbackend/...", "channel/backend/swapbackend/...", "channel/backend/backendtest/...",
	}
	dataPlane = []string{"channel/...", "sequence/...", "claimcheck/...", "colocate/...", "internal/...", "with/..."}
)

// subsystems lists the engine and its subsystems, lowest layer first.
var subsystems = []string{
	"channel/internal/engine", "channel/internal/limits", "channel/internal/streams", "channel/internal/waits",
	"channel/internal/runs", "channel/internal/recording", "channel/internal/waking", "channel/internal/workflows",
}

// subsystemRule forbids subsystems[i] to import the subsystems in higher layers.
func subsystemRule(i int) rule {
	return rule{
		name:    subsystems[i] + " imports no subsystem above it",
		instead: "declare an interface, and wire it in channel/dispatcher.go",
		of:      subsystems[i : i+1], deep: true, never: subsystems[i+1:],
	}
}

var rules = []rule{
	{
		name:    "internal/base knows nothing of events",
		instead: "move the package to the folder of its subject",
		of:      []string{"internal/base/..."}, deep: true, never: dataPlane, unless: []string{"internal/base/..."},
	},
	{
		name:    "the engine knows the workflow language and history's entries, but not the process around it",
		instead: "declare an interface in channel, and implement it in internal/dispatcher",
		of:      []string{"channel/...", "colocate/..."}, except: []string{"channel/backend/backendtest/...", "channel/internal/channeltest", "channel/internal/enginetest"}, deep: true,
		never: []string{"internal/..."}, unless: []string{
			"internal/base/...", "internal/compare", "internal/history", "internal/kafka/transport", "internal/natsserver", "internal/scope", "internal/trap",
			"internal/stream", "internal/stream/driver", "internal/webhook", "internal/workflow", "internal/workflow/internal/...",
		},
	},
	{
		name:    "the admin API, history and the workflow language do not import the dispatcher's parts",
		instead: "hand in what is needed from internal/dispatcher/replica",
		of:      []string{"internal/admin/...", "internal/history/...", "internal/workflow/..."}, never: []string{"internal/dispatcher/..."},
	},
	{
		name:    "only our NATS server and the NATS backend import nats-server",
		instead: "put it into internal/natsserver",
		of:      []string{"..."}, except: []string{"internal/natsserver/...", "channel/backend/natsbackend", "internal/testing/brokertest"},
		never: []string{"github.com/nats-io/nats-server/..."},
	},
	{
		name:    "the data plane has no Kubernetes in its import graph",
		instead: "translate in kube/: API objects become a channel.Table there",
		of:      dataPlane, deep: true, never: kubernetes,
	},
	{
		name:    "only kube and cmd import Kubernetes",
		instead: "move what needs it to kube/",
		of:      []string{"..."}, except: []string{"kube/...", "cmd/..."}, never: kubernetes,
	},
	{
		name:    "kube and cmd are imported by cmd alone",
		instead: "move what is needed down: to channel, sequence or internal/",
		of:      []string{"..."}, except: []string{"kube/...", "cmd/..."}, never: []string{"kube/...", "cmd/..."},
	},
	{
		name:    "kube does not import cmd",
		instead: "cmd wires only: move what is needed down",
		of:      []string{"kube/..."}, never: []string{"cmd/..."},
	},
	{
		name:    "one command does not import another",
		instead: "cmd wires only: move what both need to internal/",
		of:      []string{"cmd/..."}, never: []string{"cmd/..."}, unless: []string{"cmd/internal/clients"},
	},
	{
		name:    "the seam imports the standard library only",
		instead: "keep channel/backend to types that need nothing; move logic to the engine or to a backend",
		of:      []string{"channel/backend"}, deep: true, only: []string{std},
	},
	{
		name:    "a backend knows the seam and nothing else of ours",
		instead: "hand what it needs to it in its Config or in a backend.Record",
		of:      []string{"channel/backend/..."}, deep: true, never: []string{
			"channel", "channel/event/...", "channel/egress/...", "channel/ingress/...",
			"sequence/...", "claimcheck/...", "colocate/...", "internal/...",
		}, unless: []string{"internal/base/sleep", "internal/base/notation", "internal/base/textfile", "internal/kafka/transport", "internal/natsserver", "internal/testing/await"},
	},
	{
		name:    "the changes to the NATS server know nothing of ours",
		instead: "the embedded server and the store both use them: hand in what they need",
		of:      []string{"internal/natsserver"}, deep: true, never: dataPlane, unless: []string{"internal/base/sleep"},
	},
	{
		name:    "sleep, which the backends may import, needs nothing of ours",
		instead: "keep internal/base/sleep to timers and pauses",
		of:      []string{"internal/base/sleep"}, deep: true, only: []string{std},
	},
	{
		name:    "the Kafka transport knows nothing of groups, catalog or channels",
		instead: "keep it to brokers, topics and records: kafkabackend knows what they are for",
		of:      []string{"internal/kafka/transport"}, deep: true,
		never: dataPlane, unless: []string{"channel/backend", "internal/base/notation", "internal/base/textfile", "internal/base/sleep"}, // channel/backend is needed for Record and the error values
	},
	{
		name:    "percent-encoding needs nothing of ours",
		instead: "keep channel/backend/percent to RFC 3986",
		of:      []string{"channel/backend/percent"}, deep: true, only: []string{std},
	},
	{
		name:    "the engine knows neither a backend nor who calls it",
		instead: "declare the interface in channel, and let internal/standalone or cmd put in what fits",
		of:      []string{"channel"}, deep: true, never: slices.Concat(backends, []string{
			"channel/ingress/...", "kube/...", "sequence/...", "internal/standalone/...", "internal/dispatcher/telemetry/...",
			"colocate/...",
		}),
	},
	{
		name:    "the choice of a replica needs nothing of ours",
		instead: "keep colocate/balance to numbers: hand in what it needs",
		of:      []string{"colocate/balance"}, deep: true, only: []string{std},
	},
	{
		name:    "who places chains in pods does not know the sidecar, nor where its map came from",
		instead: "what both sides must agree on is colocate/wire; the rest goes into colocate.Map",
		of:      []string{"colocate"}, deep: true, never: []string{
			"colocate/sidecar/...", "sequence/...", "kube/...", "internal/standalone/...", "internal/dispatcher/telemetry/...",
		},
	},
	{
		name:    "what the parts of the engine talk about knows none of them",
		instead: "keep channel/flow to the table, and to what is said of an event; move what does something up to channel",
		of:      []string{"channel/flow"}, deep: true, never: slices.Concat(backends, []string{
			"channel", "channel/ingress/...", "sequence/...", "claimcheck/...", "colocate/...", "internal/standalone/...", "internal/dispatcher/telemetry/...",
		}),
	},
	{
		name:    "the parts of the Dispatcher do not know it",
		instead: "ask the engine through a small interface, as letters.Engine does",
		of:      []string{"channel/payload", "channel/letters", "channel/sidelog", "channel/shadow", "channel/internal/..."}, deep: true,
		except: []string{"channel/internal/channeltest", "channel/internal/enginetest"},
		never:  slices.Concat(backends, []string{"channel", "channel/ingress/...", "colocate/..."}),
	},
	subsystemRule(0), subsystemRule(1), subsystemRule(2), subsystemRule(3), subsystemRule(4), subsystemRule(5), subsystemRule(6),
	{
		name:    "the engine imports nothing of workflows or joins",
		instead: "put it into a subsystem, and ask that through engine.Hooks",
		of:      subsystems[:1], never: []string{"channel/join", "internal/workflow"},
	},
	{
		name:    "only the subsystems that run or forecast workflows know their language",
		instead: "ask through an interface, as waits.Recipient does",
		of:      subsystems[:len(subsystems)-2], deep: true, never: []string{"internal/workflow"},
	},
	{
		name:    "only package channel and the subsystems import the engine or a subsystem",
		instead: "use the released names of package channel",
		of:      []string{"channel/..."}, except: append([]string{"channel", "channel/internal/channeltest", "channel/internal/enginetest"}, subsystems...), never: subsystems,
	},
	{
		name:    "event and egress do not know the engine",
		instead: "move the type down to channel/event or channel/egress, not the logic up",
		of:      []string{"channel/event", "channel/egress"}, deep: true,
		never: []string{"channel", "channel/ingress/...", "sequence/...", "internal/standalone/...", "internal/dispatcher/telemetry/..."},
	},
	{
		name:    "the data plane's way of an event does not know where its table came from",
		instead: "put it into channel.Table",
		of:      []string{"channel/..."}, deep: true, never: []string{"sequence/...", "kube/...", "internal/standalone/..."},
	},
	{
		name:    "sequence is pure",
		instead: "read files, and decode YAML, in sequence/manifest",
		of:      []string{"sequence"}, only: []string{
			"cmp", "crypto/md5", "encoding/hex", "errors", "fmt", "iter", "maps", "math", "math/big",
			"slices", "sort", "strconv", "strings", "time", "unicode", "unicode/utf8", "internal/base/notation",
		},
	},
	{
		name:    "reading durations and rates needs nothing of ours",
		instead: "keep internal/base/notation a leaf",
		of:      []string{"internal/base/notation"}, deep: true, only: []string{std},
	},
	{
		name:    "sequence and its manifests do not know how events travel",
		instead: "they make a channel.Table; the rest is for internal/standalone",
		of:      []string{"sequence/..."}, deep: true, never: slices.Concat(backends, []string{
			"channel/ingress/...", "internal/standalone/...", "internal/dispatcher/telemetry/...",
		}),
	},
	{
		name:    "what controller and dispatchers say to each other is theirs alone",
		instead: "keep kube/internal/dispatcherstatus to types that need nothing",
		of:      []string{"kube/internal/dispatcherstatus"}, deep: true, only: []string{std, "internal/stream"},
	},
	{
		name:    "what a dispatcher offers to who runs it can be asked for by a small program",
		instead: "keep internal/admin/adminapi to types that need nothing: internal/dispatcher/replica does what they ask for",
		of:      []string{"internal/admin/adminapi"}, deep: true, only: []string{std, "channel/letters/listed", "internal/base/notation", "internal/base/budget", "internal/history", "internal/stream", "sequence"},
	},
	{
		name:    "the commands that ask a dispatcher do not know the engine",
		instead: "let a dispatcher find it out, and ask for it through internal/admin/adminapi",
		of:      []string{"internal/admin/command", "kube/tunnel", "kube/internal/podmerge", "kube/internal/apiclient"}, deep: true, never: []string{
			"channel/...", "sequence/...", "claimcheck/...", "colocate/...", "internal/dispatcher/replica/...", "internal/dispatcher/telemetry/...",
			"k8s.io/client-go/kubernetes/...", "sigs.k8s.io/controller-runtime/...", "knative.dev/...",
			"github.com/nats-io/...", "github.com/twmb/...", "github.com/prometheus/...", "github.com/aws/...", "gocloud.dev/...",
		}, unless: []string{"channel/address", "channel/letters/listed", "sequence"}, // lightweight packages for naming and formatting
	},
	{
		name:    "addresses are shown without anything of ours",
		instead: "keep channel/address a leaf: programs use it that have nothing else to do with events",
		of:      []string{"channel/address"}, deep: true, only: []string{std},
	},
	{
		name:    "the store knows nothing of channels",
		instead: "it keeps what a backend puts into it: that is channel/backend/natsbackend's to know",
		of:      []string{"internal/natsserver/store"}, deep: true, never: []string{
			"channel/...", "sequence/...", "claimcheck/...", "colocate/...", "kube/...",
		},
	},
	{
		name:    "payload stores do not know where the configuration comes from",
		instead: "hand in URLs, and a Ledger that keeps them",
		of:      []string{"internal/dispatcher/payloadstores"}, deep: true, never: slices.Concat(backends, []string{
			"channel/...", "sequence/...", "kube/...", "internal/standalone/...", "internal/dispatcher/replica/...",
		}),
	},
	{
		name:    "a replica does not know where its table comes from",
		instead: "apply it from outside: kube/watch and internal/standalone do",
		of:      []string{"internal/dispatcher/replica"}, deep: true, never: slices.Concat(backends, []string{
			"sequence/...", "kube/...", "internal/standalone/...",
		}), unless: []string{"sequence"}, // sequence does no I/O, and defines the channel names
	},
	{
		name:    "the controller and the dispatcher share objects and their translation, and no more",
		instead: "move what both need to kube/watch or kube/clusterbackends",
		of:      []string{"kube/reconcile", "kube/internal/installation", "kube/internal/dispatcherpoll", "kube/internal/channellog"},
		never:   []string{"kube/serve/...", "internal/dispatcher/replica/..."},
	},
	{
		name:    "the protocol between dispatcher and sidecar needs neither",
		instead: "keep colocate/wire to what both must agree on",
		of:      []string{"colocate/wire"}, deep: true, never: []string{
			"channel", "channel/ingress/...", "claimcheck/...", "sequence/...", "internal/...", "colocate",
			"colocate/sidecar/...", "colocate/balance/...", "kube/...",
		}, unless: []string{"internal/base/notation", "internal/base/socket", "internal/base/gunzip", "internal/base/panics", "internal/scope", "internal/base/sleep"},
	},
	{
		name:    "the sidecar is small",
		instead: "let the dispatcher decide, and say it in a slip",
		of:      []string{"colocate/sidecar", "cmd/sidecar"}, deep: true, never: []string{
			"channel", "channel/ingress/...", "claimcheck/...", "sequence/...", "colocate/balance/...", "kube/...",
			"internal/standalone/...", "internal/dispatcher/telemetry/...",
			"github.com/nats-io/...", "github.com/segmentio/...", "github.com/twmb/...", "github.com/prometheus/...",
			"github.com/aws/...", "gocloud.dev/...", "go.opentelemetry.io/...", "google.golang.org/...",
			"github.com/cloudevents/...", "k8s.io/...", "sigs.k8s.io/...", "knative.dev/...",
		},
	},
	{
		name:    "the workflow interpreter has no I/O, and does not know the engine",
		instead: "return an Effect, and perform it in channel/internal/workflows",
		of:      []string{"internal/workflow", "internal/workflow/internal/..."}, except: []string{"internal/workflow/internal/testkit"},
		never:  slices.Concat(dataPlane, []string{"os/...", "net/http/...", "log/...", "math/rand/...", "crypto/rand"}),
		unless: []string{"channel/address", "internal/base/notation", "internal/base/version", "internal/workflow/internal/..."},
	},
	{
		name:    "only tests use the workflow interpreter's test kit",
		instead: "import it from a _test.go file",
		of:      []string{"internal/workflow/..."}, never: []string{"internal/workflow/internal/testkit"},
	},
	{
		name:    "budget needs nothing of ours",
		instead: "keep internal/base/budget a leaf: hand in what it needs",
		of:      []string{"internal/base/budget"}, deep: true, only: []string{std},
	},
	{
		name:    "what says the version needs nothing of ours",
		instead: "keep internal/base/version a leaf",
		of:      []string{"internal/base/version"}, deep: true, only: []string{std},
	},
	{
		name:    "only tests and developers' tools run a Kafka broker, or need a port before they listen",
		instead: "connect to a broker that runs, with kafkabackend; listen on port 0",
		of:      []string{"..."}, except: []string{"hack/...", "internal/testing/brokertest/...", "internal/testing/kafkabroker", "internal/testing/envoy", "internal/testing/postgrestest", "claimcheck/storetest/..."},
		never: []string{"internal/testing/kafkabroker/...", "internal/testing/freeport"},
	},
	{
		name:    "Kafka's client library stays in the Kafka backend, transport and driver",
		instead: "say it in terms of channel/backend",
		of:      []string{"..."}, except: []string{"channel/backend/kafkabackend/...", "internal/kafka/transport", "internal/stream/kafkastream"}, never: []string{"github.com/segmentio/kafka-go/..."},
	},
	{
		name:    "a program that runs files compiles only the clients that it names",
		instead: "put what needs the client into a package beneath with/, and hand it in through standalone.Clients",
		of:      []string{"", "internal/standalone/...", "sequence/...", "hack/demo"}, deep: true, never: slices.Concat(kubernetes, []string{
			"with/...", "github.com/aws/...", "gocloud.dev/...", "github.com/segmentio/...", "google.golang.org/grpc/...",
			"github.com/ncruces/...", "github.com/jackc/...",
		}),
	},
	{
		name:    "freeport needs nothing of ours",
		instead: "keep internal/testing/freeport a leaf",
		of:      []string{"internal/testing/freeport"}, deep: true, only: []string{std},
	},
	{
		name:    "kafkabroker needs nothing of ours but a port",
		instead: "keep internal/testing/kafkabroker to starting and ending a process",
		of:      []string{"internal/testing/kafkabroker"}, deep: true, only: []string{std, "internal/testing/freeport", "go.uber.org/goleak/..."},
	},
	{
		name:    "only commands run a standalone process",
		instead: "move what is needed out of internal/standalone, down",
		of:      []string{"..."}, except: []string{"", "cmd/...", "internal/standalone/..."}, never: []string{"internal/standalone/..."},
	},
	{
		name:    "what only tests need stays in tests",
		instead: "import it from a _test.go file",
		of:      []string{"..."}, except: []string{
			"channel/backend/backendtest/...", "channel/backend/faultbackend/...", "internal/testing/brokertest/...",
			"internal/testing/drivertest", "internal/testing/historytest", "internal/testing/postgrestest", "internal/testing/roletest",
			"channel/internal/channeltest", "channel/internal/enginetest", "claimcheck/storetest/...", "internal/testing/kafkabroker", "internal/testing/await", "internal/testing/envoy", "internal/base/panics", // package panics checks whether it runs in a test binary
		},
		never: []string{
			"channel/backend/backendtest/...", "channel/backend/faultbackend/...", "internal/testing/brokertest/...",
			"claimcheck/storetest/...", "internal/testing/flowmodel", "internal/testing/await", "internal/testing/envoy",
			"internal/testing/drivertest", "internal/testing/historytest", "internal/testing/postgrestest", "internal/testing/roletest",
			"channel/internal/channeltest", "channel/internal/enginetest", "testing", "net/http/httptest", "go.uber.org/goleak",
		},
	},
	{
		name:    "packages that only supply a dispatcher do not import the engine",
		instead: "import the package that defines the name, such as channel/flow, and not its alias in package channel",
		of: []string{
			"colocate", "sequence/manifest", "kube/direct", "kube/secrets", "kube/watch",
			"internal/dispatcher/backends", "internal/dispatcher/remover", "internal/dispatcher/tables",
		}, deep: true, never: append([]string{"channel"}, subsystems...),
	},
	{
		name:    "only tests keep payloads in memstore",
		instead: "open a store with internal/dispatcher/payloadstores",
		of:      []string{"..."}, except: []string{"channel/internal/channeltest", "channel/internal/enginetest"},
		never: []string{"internal/testing/memstore"},
	},
}
