package broker

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"
	"github.com/nats-io/nkeys"

	"github.com/penstock-cd/penstock/events"
)

// Minimum requirements for an external server, which must support batches and the other
// features that the journal and streams use. The API level is JetStream's own feature
// version.
const (
	minVersion  = "2.14.0"
	minAPILevel = 4
)

// safeReplicas is the replica count at which a stream survives the loss of a server
// without interruption.
const safeReplicas = 3

// checkAccount returns an error if the engine cannot use the connection's account.
func (b *Broker) checkAccount(ctx context.Context, nc *nats.Conn, account string) error {
	if v := nc.ConnectedServerVersion(); olderThan(v, minVersion) {
		return fmt.Errorf("nats-server %s is too old; version %s or newer is required", v, minVersion)
	}
	switch got := accountName(ctx, nc); {
	case isAccountKey(got):
		b.accountKeys[account] = got
	case got != "" && got != account:
		return fmt.Errorf("the user belongs to account %s", got)
	}
	js, err := jetstream.New(nc)
	if err != nil {
		return err
	}
	info, err := js.AccountInfo(ctx)
	if errors.Is(err, jetstream.ErrJetStreamNotEnabled) || errors.Is(err, jetstream.ErrJetStreamNotEnabledForAccount) {
		return fmt.Errorf("JetStream is not enabled; set \"jetstream: enabled\" for the account in the server's configuration: %w", err)
	}
	if err != nil {
		return fmt.Errorf("JetStream is not responding; a cluster needs more than half of its servers online: %w", err)
	}
	if info.API.Level < minAPILevel {
		return fmt.Errorf("JetStream API level is %d, but %d or higher is required: a server in the cluster is too old", info.API.Level, minAPILevel)
	}
	return nil
}

// clusterServer holds what is known about a server in the cluster.
type clusterServer struct {
	Name, Version string
	JetStream     *jetStreamInfo // nil if unknown
}

type jetStreamInfo struct {
	Config *struct {
		SyncAlways bool `json:"sync_always"`
	} `json:"config"`
	Stats *struct {
		API struct {
			Level int `json:"level"`
		} `json:"api"`
	} `json:"stats"`
}

// checkCluster inspects every visible server, chooses the replica count if none was
// given, and warns about settings that could lose acknowledged writes. With Strict,
// those warnings are errors.
func (b *Broker) checkCluster(ctx context.Context) error {
	members, whole, err := b.listServers(ctx)
	if err != nil {
		return err
	}
	stored, err := b.storedReplicas(ctx)
	if err != nil {
		return err
	}
	b.opts.Replicas = chooseReplicas(b.opts.Replicas, stored, len(members))
	faults, doubts := assessServers(members, whole, b.opts.Replicas, stored)
	if len(faults) > 0 {
		return fmt.Errorf("external nats server %s: %s", b.url, strings.Join(faults, "; "))
	}
	if b.opts.Strict && len(doubts) > 0 {
		return fmt.Errorf("external nats server %s does not meet the requirements of --strict:\n  %s", b.url, strings.Join(doubts, "\n  "))
	}
	for _, doubt := range doubts {
		b.log.Warn("the external nats server may lose acknowledged writes", "reason", doubt)
	}
	if b.opts.Replicas > len(members) {
		b.log.Warn("some servers of the nats cluster are not visible; continuing with the others", "servers", len(members), "copies", b.opts.Replicas)
	}
	b.log.Info("connected to an external nats server", "url", b.url, "servers", len(members), "replicas", b.opts.Replicas)
	return nil
}

// assessServers returns the servers' fatal problems (faults) and durability risks
// (doubts). whole means that all servers were inspected through the system account.
// stored is the replica count of the existing streams; replicated streams can
// tolerate a missing server.
func assessServers(members map[string]clusterServer, whole bool, replicas, stored int) (faults, doubts []string) {
	var lazy []string
	for _, id := range slices.Sorted(maps.Keys(members)) {
		m := members[id]
		if olderThan(m.Version, minVersion) {
			faults = append(faults, fmt.Sprintf("server %s has version %s, but %s or newer is required", m.Name, m.Version, minVersion))
		}
		if m.JetStream == nil {
			continue
		}
		if s := m.JetStream.Stats; s != nil && s.API.Level < minAPILevel {
			faults = append(faults, fmt.Sprintf("server %s has API level %d, but %d or higher is required", m.Name, s.API.Level, minAPILevel))
		}
		if c := m.JetStream.Config; c != nil && !c.SyncAlways {
			lazy = append(lazy, m.Name)
		}
	}
	if replicas > max(len(members), stored) {
		faults = append(faults, fmt.Sprintf("each stream needs %d replicas, but only %d servers are visible: start more servers, list them all in the URL, or set --replicas %d", replicas, len(members), len(members)))
	}
	if replicas < safeReplicas {
		doubts = append(doubts, fmt.Sprintf("streams have a replica count of %d: with fewer than %d, losing one server causes an outage or data loss (see --replicas)", replicas, safeReplicas))
	}
	if len(lazy) > 0 {
		doubts = append(doubts, fmt.Sprintf("sync_interval is not \"always\" on %s: a power failure can lose acknowledged writes", strings.Join(lazy, ", ")))
	}
	if !whole {
		doubts = append(doubts, "cannot check the servers' sync settings without a login in account SYS; each server needs \"sync_interval: always\"")
	}
	return faults, doubts
}

// listServers returns the servers by ID. With a SYS login it queries their full status
// and sets whole. Otherwise it connects to each one.
func (b *Broker) listServers(ctx context.Context) (list map[string]clusterServer, whole bool, err error) {
	x := b.opts.External
	if _, ok := x.Accounts[events.AccountSystem]; ok {
		nc, err := x.dial(events.AccountSystem, nats.Name("penstock/engine/look"), nats.NoReconnect())
		if err != nil {
			return nil, false, err
		}
		defer nc.Close()
		if list, err = pingServers(ctx, nc); err != nil {
			return nil, false, fmt.Errorf("external nats server: account %s: cannot get the status of the servers: %w; check that this account is the system_account", events.AccountSystem, err)
		}
		return list, true, nil
	}
	return b.dialEachServer(), false, nil
}

// dialEachServer connects to every address that the cluster advertises. It does so
// concurrently, because some addresses are unreachable from here and each of those
// takes the full timeout.
func (b *Broker) dialEachServer() map[string]clusterServer {
	list := map[string]clusterServer{b.Engine.ConnectedServerId(): {Name: b.Engine.ConnectedServerName(), Version: b.Engine.ConnectedServerVersion()}}
	var mu sync.Mutex
	var dials sync.WaitGroup
	for _, server := range unique(b.Engine.Servers()) {
		dials.Go(func() {
			nc, err := b.opts.External.dial(events.AccountEngine, append(singleServerOptions(server), nats.Name("penstock/engine/look"))...)
			if err != nil {
				b.log.Info("cannot reach a server in the nats cluster", "url", server, "error", err)
				return
			}
			defer nc.Close()
			if nc.ConnectedClusterName() != b.Engine.ConnectedClusterName() {
				return
			}
			mu.Lock()
			defer mu.Unlock()
			list[nc.ConnectedServerId()] = clusterServer{Name: nc.ConnectedServerName(), Version: nc.ConnectedServerVersion()}
		})
	}
	dials.Wait()
	return list
}

// pingQuietPeriod is how long to wait for another response before assuming that all
// servers have responded.
const pingQuietPeriod = 500 * time.Millisecond

// pingServers requests the status of every server and returns those with JetStream.
func pingServers(ctx context.Context, nc *nats.Conn) (map[string]clusterServer, error) {
	inbox := nc.NewRespInbox()
	sub, err := nc.SubscribeSync(inbox)
	if err != nil {
		return nil, err
	}
	defer sub.Unsubscribe()
	if err := nc.PublishRequest("$SYS.REQ.SERVER.PING.VARZ", inbox, nil); err != nil {
		return nil, err
	}
	list := map[string]clusterServer{}
	for wait := 5 * time.Second; ; wait = pingQuietPeriod {
		limited, cancel := context.WithTimeout(ctx, wait)
		m, err := sub.NextMsgWithContext(limited)
		cancel()
		if err != nil && len(list) > 0 {
			return list, nil
		}
		if err != nil {
			return nil, err
		}
		if len(m.Data) == 0 { // an empty message is the server's "no responders" status
			return nil, nats.ErrNoResponders
		}
		var answer struct {
			Server struct {
				ID      string `json:"id"`
				Name    string `json:"name"`
				Cluster string `json:"cluster"`
				Version string `json:"ver"`
			} `json:"server"`
			Data struct {
				JetStream *jetStreamInfo `json:"jetstream"`
			} `json:"data"`
		}
		if err := json.Unmarshal(m.Data, &answer); err != nil {
			return nil, err
		}
		if js := answer.Data.JetStream; js != nil && js.Config != nil && answer.Server.Cluster == nc.ConnectedClusterName() {
			list[answer.Server.ID] = clusterServer{Name: answer.Server.Name, Version: answer.Server.Version, JetStream: js}
		}
	}
}

// storedReplicas returns the replica count of the log stream, or 0 if it does not
// exist.
func (b *Broker) storedReplicas(ctx context.Context) (int, error) {
	s, err := streamInfo(ctx, b.Engine, events.StreamLog)
	if err != nil {
		return 0, fmt.Errorf("external nats server: %w", err)
	}
	if s == nil {
		return 0, nil
	}
	return max(s.Config.Replicas, 1), nil
}

// chooseReplicas returns the replica count for all streams: the requested count, else
// the existing count, else three if there are at least three servers, else one.
func chooseReplicas(requested, stored, servers int) int {
	if n := cmp.Or(requested, stored); n > 0 {
		return n
	}
	if servers >= safeReplicas {
		return safeReplicas
	}
	return 1
}

// accountName asks the server which account the connection is in. It is empty
// when the server does not say.
func accountName(ctx context.Context, nc *nats.Conn) string {
	ctx, cancel := context.WithTimeout(ctx, 2*time.Second)
	defer cancel()
	m, err := nc.RequestWithContext(ctx, "$SYS.REQ.USER.INFO", nil)
	if err != nil {
		return ""
	}
	var info struct {
		Data struct {
			Account string `json:"account"`
		} `json:"data"`
	}
	if json.Unmarshal(m.Data, &info) != nil {
		return ""
	}
	return info.Data.Account
}

// isAccountKey reports whether name is an account's public key, which servers in
// operator mode use as its name.
func isAccountKey(name string) bool { return nkeys.IsValidPublicAccountKey(name) }

// olderThan compares versions of the form 2.14.0 with a possible suffix.
func olderThan(v, minimum string) bool {
	return slices.Compare(versionNumbers(v), versionNumbers(minimum)) < 0
}

func versionNumbers(v string) []int {
	v, _, _ = strings.Cut(strings.TrimPrefix(v, "v"), "-")
	var out []int
	for part := range strings.SplitSeq(v, ".") {
		n, _ := strconv.Atoi(part) // a non-numeric part counts as 0, the oldest
		out = append(out, n)
	}
	return out
}
