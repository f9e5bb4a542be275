package engine

import (
	"cmp"
	"context"
	"encoding/json"
	"maps"
	"slices"

	"github.com/penstock-cd/penstock/engine/internal/broker"
	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/workflows"
)

// Cluster is the configuration that a self-hosted NATS server or cluster needs for
// Penstock.
type Cluster struct {
	Config    string          `json:"config"`   // nats-server configuration file
	Accounts  []Account       `json:"accounts"` // the accounts in Config, for a server in operator mode
	Streams   []ClusterStream `json:"streams"`
	Consumers []ClusterStream `json:"consumers"` // consumers of the task stream
}

// Account is a NATS account with its exports, imports and users.
type Account = broker.Account

// ClusterStream is a stream, bucket or consumer in the format that the JetStream API
// and the nats CLI accept.
type ClusterStream struct {
	Account string          `json:"account"`
	Name    string          `json:"name"`
	Config  json.RawMessage `json:"config"`
}

// ClusterFor returns the configuration for a self-hosted NATS server: a user for
// each member (written KIND:NAME or worker:NAME:POOL), a cluster block if there are
// routes, and streams with the given number of replicas.
func ClusterFor(members, routes []string, replicas int) (*Cluster, error) {
	conf, err := parseCluster(members, routes)
	if err != nil {
		return nil, err
	}
	pools := []string{events.DefaultPool}
	for _, m := range conf.Members {
		pools = append(pools, cmp.Or(m.Pool, events.DefaultPool))
	}
	out := &Cluster{}
	if out.Config, err = broker.Configuration(conf); err != nil {
		return nil, err
	}
	if out.Accounts, err = broker.Accounts(conf.Members); err != nil {
		return nil, err
	}
	for _, s := range broker.Streams(replicas) {
		if err := appendStream(&out.Streams, s.Account, s.Config.Name, s.Config); err != nil {
			return nil, err
		}
	}
	slices.Sort(pools)
	for _, pool := range slices.Compact(pools) {
		for _, c := range broker.Consumers(pool, slices.Sorted(maps.Keys(workflows.ShippedKinds()))...) {
			if err := appendStream(&out.Consumers, events.AccountWork, c.Durable, c); err != nil {
				return nil, err
			}
		}
	}
	return out, nil
}

func parseCluster(members, routes []string) (broker.Cluster, error) {
	c := broker.Cluster{Routes: routes}
	for _, text := range members {
		m, err := broker.ParseMember(text)
		if err != nil {
			return c, err
		}
		c.Members = append(c.Members, m)
	}
	return c, nil
}

// WriteCluster writes the configuration for a self-hosted NATS server to dir, with
// passwords and a credential for each new member. Members are written as in
// ClusterFor; those already in dir are kept. url is the future address of the
// server. It returns the paths of the files that it wrote.
func WriteCluster(dir, url string, members, routes []string) ([]string, error) {
	c, err := parseCluster(members, routes)
	if err != nil {
		return nil, err
	}
	return broker.WriteCluster(dir, url, c)
}

func appendStream(list *[]ClusterStream, account, name string, config any) error {
	p, err := json.Marshal(config)
	*list = append(*list, ClusterStream{Account: account, Name: name, Config: p})
	return err
}

// StreamState is the result of comparing a stream or bucket on a server with its
// required configuration.
type StreamState struct {
	Account string   `json:"account"`
	Name    string   `json:"name"`
	State   string   `json:"state"` // "missing", "made", "good" or "different"
	Differs []string `json:"differs,omitempty"`
}

// Bootstrap compares the streams and buckets of an external server with their
// required configuration and, if apply is set, creates the missing ones. It never
// changes an existing one.
func Bootstrap(ctx context.Context, o Options, apply bool) ([]StreamState, error) {
	b, err := openBroker(ctx, o)
	if err != nil {
		return nil, err
	}
	defer b.Close(context.WithoutCancel(ctx))
	before, err := b.Look(ctx)
	if err != nil {
		return nil, err
	}
	var failed error
	if apply {
		failed = b.MakeStreams(ctx)
	}
	after, err := b.Look(ctx)
	if err != nil {
		return nil, err
	}
	list := make([]StreamState, len(after))
	for i, s := range after {
		list[i] = StreamState{Account: s.Account, Name: s.Config.Name, State: "good", Differs: s.Drift}
		switch {
		case s.Missing:
			list[i].State = "missing"
		case len(s.Drift) > 0:
			list[i].State = "different"
		case before[i].Missing:
			list[i].State = "made"
		}
	}
	if failed != nil && slices.ContainsFunc(list, func(s StreamState) bool { return s.State == "missing" }) {
		return list, failed
	}
	return list, nil
}

// openBroker connects to NATS the same way as an engine with options o.
func openBroker(ctx context.Context, o Options) (*broker.Broker, error) {
	external, err := broker.FindExternal(o.External, o.Creds, o.Context)
	if err != nil {
		return nil, err
	}
	secure, err := o.serverTLS()
	if err != nil {
		return nil, err
	}
	ca, err := o.readCustomCA()
	if err != nil {
		return nil, err
	}
	return broker.Start(ctx, broker.Options{TLS: secure, CA: ca, Dir: o.Dir, Listen: o.Listen, Sync: o.Sync, MaxStore: o.MaxStore,
		Replicas: o.Replicas, External: external, Strict: o.Strict, Log: o.Log})
}
