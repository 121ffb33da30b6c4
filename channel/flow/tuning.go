package flow

import "time"

// MaxAttributeBytes is the space reserved in a record for event attributes. It covers the largest header that ingress accepts.
const MaxAttributeBytes = 64 << 10

// Tuning holds the settings that can change while a dispatcher runs. A zero field selects the default.
type Tuning struct {
	// ByteBudget limits the bytes of events in memory. The default is 256 MiB.
	ByteBudget int64
	// DiskBudget limits the bytes in the SpoolDir of channel.Config.Claims. The default is 4 GiB. A negative value disables spooling.
	DiskBudget int64
	// CheckpointAfter limits the work that a crash can repeat. Once an event has passed from step to step in memory for this long, it is
	// stored before the next step. The default is 1 s. If negative, the event is stored before every step.
	CheckpointAfter time.Duration
	// Threshold is the size in bytes above which event data goes to channel.Config.Claims instead of the record (default 256 KiB).
	// MaxEventBytes is the largest data accepted (default 5 GiB). LinkTTL is how long a payload URL is valid (default 1 hour).
	// All three are ignored without channel.Config.Claims.
	Threshold     int
	MaxEventBytes int64
	LinkTTL       time.Duration
	// DeadLetters limits the dead letters that are kept because they have no sink.
	DeadLetters DeadLetterLimits
	// RetainBytes limits the delivered events that each subscription retains for replay, including payloads. The default is 1 GiB.
	RetainBytes int64
	// LogQuota and PayloadQuota limit the bytes of each namespace's logs and payloads. With 0, the limit is the remaining free
	// space. A negative value means no limit.
	LogQuota, PayloadQuota int64
	// AnswerBase is the external base URL for channel.LateAnswerPath, without a trailing slash. It defaults to the base of payload URLs.
	AnswerBase string
	// NoWake disables the early start of steps that have scaled to zero. Such a step then starts only when its event arrives.
	NoWake bool
}

// DeadLetterLimits limit the dead letters that are stored because they have no sink. Zero means the default.
type DeadLetterLimits struct {
	// Keep is how long a dead letter is stored. If it is negative, dead letters are dropped.
	Keep time.Duration
	// Bytes limits the total size of one subscription's dead letters; the oldest are deleted to stay within it. With 0, no letter is
	// deleted for space. Instead, a subscription is paused while its dead letters fill its share of the store.
	Bytes int64
}
