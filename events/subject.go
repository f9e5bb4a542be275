package events

import (
	"crypto/sha256"
	"encoding/base32"
	"fmt"
	"hash/fnv"
	"strconv"
	"strings"
)

// Accounts of the NATS server. Accounts are the security boundary. Subject
// permissions alone do not prove who published a message, because any JetStream user
// can make the server publish under its own identity.
const (
	AccountEngine = "ENGINE"       // the records; engine instances only
	AccountWork   = "WORK_default" // tasks, artifacts and output of one worker trust domain
	AccountNotify = "NOTIFY"       // outgoing events, for subscribers
	AccountExt    = "EXT_default"  // events of one tenant's services
	AccountUsers  = "USERS"        // users and bots; no JetStream
	AccountSystem = "SYS"
)

// Streams and buckets.
const (
	StreamIngress  = "PENSTOCK_INGRESS_default"
	StreamLog      = "PENSTOCK_LOG"
	StreamCkpt     = "PENSTOCK_CKPT"
	StreamTasks    = "PENSTOCK_TASKS"
	StreamOut      = "PENSTOCK_OUT"
	StreamOutput   = "PENSTOCK_LOGS"
	StreamAudit    = "PENSTOCK_AUDIT"
	BucketDefs     = "PENSTOCK_DEFS"      // key-value: definitions by digest, and the active set
	BucketAuth     = "PENSTOCK_AUTH"      // key-value: principals of an installation that uses an external server
	BucketLive     = "PENSTOCK_LIVE"      // key-value: the live engines
	BucketSecrets  = "PENSTOCK_SECRETS"   // key-value: encrypted values of secret inputs, until their run ends
	BucketMeasures = "PENSTOCK_MEASURES"  // key-value: data of finished runs for DORA metrics
	BucketMirrors  = "PENSTOCK_MIRRORS"   // key-value: the run status last published to Git providers and chat
	BucketBlobs    = "PENSTOCK_ARTIFACTS" // object store: artifacts by digest
)

// The default trust domain, pool and tenant.
const (
	DefaultDomain = "default"
	DefaultPool   = "default"
	DefaultTenant = "default"
)

// Partitions is the number of virtual partitions. It never changes: scaling out
// moves the ownership of partitions, not keys.
const Partitions = 256

// Partition returns the virtual partition of an aggregate, given its type ("run",
// "env", "event") and ID.
func Partition(aggregate, id string) int {
	h := fnv.New32a()
	h.Write([]byte(aggregate + "/" + id))
	return int(h.Sum32() % Partitions)
}

// Token escapes s as one subject token. Letters, digits, '_' and '-' are unchanged,
// and every other byte becomes "=" followed by two hex digits. The empty string
// becomes "=". Untoken reverses it.
func Token(s string) string {
	if s == "" {
		return "="
	}
	if isTokenSafe(s) {
		return s
	}
	var b strings.Builder
	for i := range len(s) {
		if c := s[i]; isTokenSafeByte(c) {
			b.WriteByte(c)
		} else {
			fmt.Fprintf(&b, "=%02X", c)
		}
	}
	return b.String()
}

// isTokenSafe reports whether s needs no escaping.
func isTokenSafe(s string) bool {
	for i := range len(s) {
		if !isTokenSafeByte(s[i]) {
			return false
		}
	}
	return true
}

func isTokenSafeByte(c byte) bool {
	return c >= 'a' && c <= 'z' || c >= 'A' && c <= 'Z' || c >= '0' && c <= '9' || c == '_' || c == '-'
}

// Untoken reverses Token. It rejects any string that Token cannot produce.
func Untoken(t string) (string, error) {
	if t == "=" {
		return "", nil
	}
	if t != "" && isTokenSafe(t) {
		return t, nil
	}
	var b strings.Builder
	for i := 0; i < len(t); i++ {
		if t[i] != '=' {
			b.WriteByte(t[i])
			continue
		}
		if i+2 >= len(t) {
			return "", fmt.Errorf("subject token %q: '=' needs two hex digits after it", t)
		}
		v, err := strconv.ParseUint(t[i+1:i+3], 16, 8)
		if err != nil {
			return "", fmt.Errorf("subject token %q: '=' needs two hex digits after it", t)
		}
		b.WriteByte(byte(v))
		i += 2
	}
	if s := b.String(); s != "" && Token(s) == t {
		return s, nil
	}
	return "", fmt.Errorf("subject token %q is not in canonical form", t)
}

// LogSubject returns the subject of an aggregate's records.
func LogSubject(aggregate, id string) string {
	return "penstock.log." + strconv.Itoa(Partition(aggregate, id)) + "." + aggregate + "." + Token(id)
}

// LogPartition returns the partition in the subject of a record, or -1 for any other
// subject.
func LogPartition(subject string) int {
	rest, ok := strings.CutPrefix(subject, "penstock.log.")
	if !ok {
		return -1
	}
	number, _, _ := strings.Cut(rest, ".")
	partition, err := strconv.Atoi(number)
	if err != nil {
		return -1 // Penstock did not write this subject
	}
	return partition
}

// MatchSubject reports whether a subject matches a filter, in which "*" matches one
// token and a trailing ">" matches one or more.
func MatchSubject(filter, subject string) bool {
	f, s := strings.Split(filter, "."), strings.Split(subject, ".")
	for i, token := range f {
		switch {
		case token == ">":
			return len(s) > i
		case i >= len(s), token != "*" && token != s[i]:
			return false
		}
	}
	return len(f) == len(s)
}

// OwnSubject returns the subject of a partition's owner record, which fences out
// former owners.
func OwnSubject(partition int) string { return "penstock.own." + strconv.Itoa(partition) }

// CkptSubject returns the subject of a partition's checkpoint.
func CkptSubject(partition int) string { return "penstock.ckpt." + strconv.Itoa(partition) }

// TaskSubject returns the subject of the tasks of one kind for one pool.
func TaskSubject(pool, kind string, partition int) string {
	return "penstock.task." + Token(pool) + "." + Token(kind) + "." + strconv.Itoa(partition)
}

// TaskConsumer returns the name of the durable consumer that a pool's workers of one
// kind share. Any '-' in the pool is escaped, so that names are unique.
func TaskConsumer(pool, kind string) string {
	return strings.ReplaceAll(Token(pool), "-", "=2D") + "-" + Token(kind)
}

// OutputSubject returns the subject of the output of one task attempt. state is the
// path of the state, such as "verify.test".
func OutputSubject(run, state, attempt string) string {
	return "penstock.output." + Token(run) + "." + Token(state) + "." + Token(attempt)
}

// IngressSubject returns the subject on which a tenant's source publishes an event.
// key distributes events; Penstock uses the event's subject. A key or type whose
// token would exceed 255 bytes is replaced by its hex SHA-256, because the server
// closes connections that send very long subjects.
func IngressSubject(tenant, source, key, typ string) string {
	return "penstock.ev." + Token(tenant) + "." + Token(source) + "." + boundedToken(key) + "." + boundedToken(typ)
}

// maxTokenBytes is the maximum length of a token that is derived from an arbitrary
// external string.
const maxTokenBytes = 255

func boundedToken(s string) string {
	t := Token(s)
	if len(t) <= maxTokenBytes {
		return t
	}
	return fmt.Sprintf("%x", sha256.Sum256([]byte(s)))
}

// OutSubject returns the subject of an outgoing event. An empty env or app becomes
// "=". event is the type without its prefix and version; its dots are escaped.
func OutSubject(tenant, env, app, event string) string {
	return "penstock.out." + Token(tenant) + "." + Token(env) + "." + Token(app) + "." + Token(event)
}

// LiveSubject returns the subject on which subscribers receive an outgoing event:
// its out subject with the prefix "penstock.live.".
func LiveSubject(out string) string {
	return "penstock.live." + strings.TrimPrefix(out, "penstock.out.")
}

// Subject prefixes of the engine's API. The server lets a principal publish only
// below its own subject, so the token in the subject identifies the caller.
const (
	UserPrefix   = "penstock.api.u." // users and bots: penstock.api.u.<uid>.<verb>
	WorkerPrefix = "penstock.api.w." // workers: penstock.api.w.<domain>.<pool>.<uid>.<verb>
	AdminPrefix  = "penstock.api.a." // administrators: penstock.api.a.<uid>.<verb>
)

// UserSubject returns the subject to which user uid sends a request. verb contains
// dots, as in "run.start".
func UserSubject(uid, verb string) string { return UserPrefix + Token(uid) + "." + verb }

// AdminSubject returns the subject to which administrator uid sends a request.
func AdminSubject(uid, verb string) string { return AdminPrefix + Token(uid) + "." + verb }

// WorkerSubject returns the subject to which worker uid of a pool sends a request.
func WorkerSubject(domain, pool, uid, verb string) string {
	return WorkerPrefix + Token(domain) + "." + Token(pool) + "." + Token(uid) + "." + verb
}

// MessageID returns the ID that the server uses to deduplicate an event. The event's
// own ID is unique only within its source.
func MessageID(tenant, source, id string) string {
	h := sha256.Sum256([]byte(tenant + "\x00" + source + "\x00" + id))
	return strings.ToLower(base32.StdEncoding.WithPadding(base32.NoPadding).EncodeToString(h[:20]))
}
