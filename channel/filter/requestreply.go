package filter

import (
	"crypto/aes"
	"crypto/cipher"
	"encoding/base64"
	"strconv"
	"strings"
	"sync/atomic"

	cesql "github.com/cloudevents/sdk-go/sql/v2"
	"github.com/cloudevents/sdk-go/sql/v2/function"
	"github.com/cloudevents/sdk-go/sql/v2/runtime"
	cloudevents "github.com/cloudevents/sdk-go/v2"
)

// Knative's RequestReply gives each request a correlation id. Each of its pods has a Trigger that selects the replies to that
// pod's requests:
//
//	correlation id   <event id>:<the event id, encrypted with the RequestReply's key>:<pod>
//	filter           KN_VERIFY_CORRELATION_ID(replyid, "<name>", "<namespace>", "<Secret>", <pod>, <number of pods>)
const verifyFunction = "KN_VERIFY_CORRELATION_ID"

// ReplyKeysSecret is the name of the Secret in which Knative keeps the keys of all RequestReplies.
const ReplyKeysSecret = "request-reply-keys"

// ReplyKeys are the keys of Knative's RequestReplies. The zero value has none.
type ReplyKeys struct {
	byOwner atomic.Pointer[map[string][]cipher.AEAD] // keyed by "namespace.name"
}

// Set replaces the keys with the data of ReplyKeysSecret, whose entries are named "namespace.name.key-0". Entries that are not
// AES keys are skipped. Set is safe to call while filters are being evaluated.
func (k *ReplyKeys) Set(data map[string][]byte) {
	byOwner := make(map[string][]cipher.AEAD, len(data))
	for name, key := range data {
		dot := strings.LastIndexByte(name, '.')
		block, err := aes.NewCipher(key)
		if dot < 0 || err != nil {
			continue
		}
		if gcm, err := cipher.NewGCM(block); err == nil {
			byOwner[name[:dot]] = append(byOwner[name[:dot]], gcm)
		}
	}
	k.byOwner.Store(&byOwner)
}

// verify reports whether a correlation id was issued by the given pod of the RequestReply named owner.
func (k *ReplyKeys) verify(id, owner string, pod, pods int32) bool {
	parts, byOwner := strings.SplitN(id, ":", 3), k.byOwner.Load()
	if len(parts) != 3 || byOwner == nil || pods <= 0 {
		return false
	}
	if maker, err := strconv.ParseInt(parts[2], 10, 32); err != nil || int32(maker)%pods != pod {
		return false
	}
	sealed, err := base64.URLEncoding.DecodeString(parts[1])
	if err != nil {
		return false
	}
	for _, gcm := range (*byOwner)[owner] {
		n := gcm.NonceSize()
		if len(sealed) < n {
			return false
		}
		if eventID, err := gcm.Open(nil, sealed[:n], sealed[n:], nil); err == nil && string(eventID) == parts[0] {
			return true
		}
	}
	return false
}

// keyedContext passes the keys to verifyCorrelationID inside the event, since a CESQL function receives only the event and its
// arguments.
type keyedContext struct {
	cloudevents.EventContext
	keys *ReplyKeys
}

func verifyCorrelationID(e cloudevents.Event, args []any) (any, error) {
	c, keyed := e.Context.(keyedContext)
	id, name, namespace, secret := args[0].(string), args[1].(string), args[2].(string), args[3].(string)
	return keyed && secret == ReplyKeysSecret && c.keys.verify(id, namespace+"."+name, args[4].(int32), args[5].(int32)), nil
}

// The function is registered in init because the CESQL library's function table is global and has no lock.
func init() {
	text, number := cesql.StringType, cesql.IntegerType
	args := []cesql.Type{text, text, text, text, number, number}
	// Ignore the error. It only means that the program has registered its own function of this name, which then applies.
	_ = runtime.AddFunction(function.NewFunction(verifyFunction, args, nil, cesql.BooleanType, verifyCorrelationID))
}
