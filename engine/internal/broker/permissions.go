package broker

import (
	"slices"

	"github.com/nats-io/nats-server/v2/server"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/events/bus"
)

// artifactStream is the stream that backs the object store.
const artifactStream = "OBJ_" + events.BucketBlobs

// accountOf returns the account for principals of a kind.
func accountOf(kind string) string {
	switch kind {
	case bus.KindWorker:
		return events.AccountWork
	case bus.KindPublisher:
		return events.AccountExt
	default:
		return events.AccountUsers
	}
}

// permissions returns a principal's complete permissions. taskKinds are the task kinds
// that a worker may take.
//
// The omissions are deliberate. JetStream publishes responses with its own permissions,
// on a reply subject that the caller chooses. No principal may therefore create a
// consumer or use direct get, which would let it make the server publish an arbitrary
// body or headers anywhere in the account. The APIs that workers may call respond with
// a server-generated body (an acknowledgment, a description, or a message wrapped in
// JSON) or with a task that the engine signed.
func permissions(p *principal, taskKinds []string) *server.Permissions {
	token := events.Token(p.Name)
	subscribe := []string{bus.InboxPrefix(p.Name) + ".>"}
	var publish []string
	switch p.Kind {
	case bus.KindWorker:
		publish = workerPublish(p, taskKinds)
	case bus.KindPublisher:
		publish = []string{"penstock.ev." + events.Token(events.DefaultTenant) + "." + token + ".>"}
	case bus.KindAdmin:
		publish = []string{events.UserPrefix + token + ".>", events.AdminPrefix + token + ".>"}
		subscribe = append(subscribe, liveSubjects)
	case bus.KindUser:
		publish = []string{events.UserPrefix + token + ".>"}
		subscribe = append(subscribe, liveSubjects)
	}
	return &server.Permissions{
		Publish:   &server.SubjectPermission{Allow: publish},
		Subscribe: &server.SubjectPermission{Allow: subscribe},
	}
}

func workerPublish(p *principal, taskKinds []string) []string {
	list := []string{
		events.WorkerPrefix + events.Token(events.DefaultDomain) + "." + events.Token(p.Pool) + "." + events.Token(p.Name) + ".>",
		"penstock.output.>",
		"$O." + events.BucketBlobs + ".C.>", // artifact chunks
		"$O." + events.BucketBlobs + ".M.>", // artifact metadata
		"$JS.API.STREAM.MSG.GET." + artifactStream,
	}
	for _, kind := range taskKinds {
		consumer := events.TaskConsumer(p.Pool, kind)
		list = append(list,
			"$JS.API.CONSUMER.INFO."+events.StreamTasks+"."+consumer,
			"$JS.API.CONSUMER.MSG.NEXT."+events.StreamTasks+"."+consumer,
			"$JS.ACK."+events.StreamTasks+"."+consumer+".>",
			"$JS.ACK.*.*."+events.StreamTasks+"."+consumer+".>", // the server's upcoming ack subject format
		)
	}
	slices.Sort(list)
	return list
}
