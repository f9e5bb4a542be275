package kubernetes

import (
	"bytes"
	"compress/gzip"
	"context"
	"crypto/sha256"
	"encoding/base64"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"regexp"
	"slices"
	"strings"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/workers/deploy"
)

// arrangement is what an environment has: a live release, and one beside it that has
// a part of the traffic. They are names in record.Releases.
type arrangement struct {
	Live   string `json:"live,omitempty"`
	Beside string `json:"beside,omitempty"`
	Weight int    `json:"weight,omitempty"`
}

// attempt is a task that came to the cluster.
type attempt struct {
	ID     string         `json:"id"`
	Was    arrangement    `json:"was"`
	Want   arrangement    `json:"want"`
	Shift  bool           `json:"shift,omitempty"`  // the new release gets the traffic beside the old one, before it takes its place
	Undo   string         `json:"undo,omitempty"`   // the artifact that it takes back
	Served bool           `json:"served,omitempty"` // it has served or interrupted traffic
	Result *events.Result `json:"result,omitempty"`
}

// record is what a cluster remembers of an environment.
type record struct {
	Fence    events.Fence        `json:"fence"` // the highest that was seen
	Now      arrangement         `json:"now"`
	Attempts []attempt           `json:"attempts,omitempty"` // the newest last
	Objects  []key               `json:"objects,omitempty"`  // all that may be there
	Releases map[string]*release `json:"releases,omitempty"`
}

// Limits of a record.
const (
	keepAttempts = 5
	keepReleases = 3       // that were live, beside those in use
	maxRecord    = 1000000 // bytes, compressed; a Secret can have 1 MiB
)

// scope is one environment of one installation in a namespace.
type scope struct{ installation, environment string }

var unfit = regexp.MustCompile(`[^a-z0-9]+`)

// scopeName is an environment as a part of the names of objects.
func scopeName(environment string) string {
	name := strings.Trim(unfit.ReplaceAllString(strings.ToLower(environment), "-"), "-")
	return "penstock-" + name[:min(len(name), 100)]
}

func (s scope) key(namespace string) key {
	sum := sha256.Sum256([]byte(s.installation + "/" + s.environment))
	return key{"v1", "Secret", namespace, scopeName(s.environment) + "-" + hex.EncodeToString(sum[:4])}
}

// errStale says that a later task has come to the environment.
var errStale = &deploy.Failure{Code: "stale_fence", Message: "a later deployment has come to the environment"}

// memory is a record in its cluster.
type memory struct {
	record
	cluster *cluster
	scope
	at      key
	version string // of the Secret; "" where there is none
}

// load reads the record of an environment.
func load(ctx context.Context, c *cluster, s scope) (*memory, error) {
	m := &memory{cluster: c, scope: s, at: s.key(c.namespace)}
	return m, m.read(ctx)
}

func (m *memory) read(ctx context.Context) error {
	o, err := m.cluster.get(ctx, m.at)
	m.record, m.version = record{}, ""
	if err == nil && o != nil {
		m.version = o.GetResourceVersion()
		text, _, _ := unstructured.NestedString(o.Object, "data", "record")
		if err = unpack(text, &m.record); err != nil {
			err = fmt.Errorf("secret %s in namespace %s cannot be read: %w", m.at.Name, m.at.Namespace, err)
		}
	}
	if m.Releases == nil {
		m.Releases = map[string]*release{}
	}
	return err
}

// save writes the record, unless somebody else has done so since it was read.
func (m *memory) save(ctx context.Context) error {
	text, err := pack(m.record)
	if err != nil {
		return err
	}
	if size := base64.StdEncoding.DecodedLen(len(text)); size > maxRecord {
		return &deploy.Failure{Code: "manifests_too_large", Message: fmt.Sprintf("the manifests of the last releases have %d KB when they are compressed, and the cluster keeps %d KB; leave out large definitions that change rarely", size/1000, maxRecord/1000)}
	}
	o := m.at.object()
	o.SetLabels(map[string]string{labelEnvironment: labelValue(m.environment), labelRole: "record"})
	o.SetAnnotations(map[string]string{annotationInstallation: m.installation, annotationEnvironment: m.environment})
	o.SetResourceVersion(m.version)
	o.Object["data"] = map[string]any{"record": text}
	r, _, err := m.cluster.resource(ctx, m.at)
	if err != nil {
		return err
	}
	var now *object
	err = try(ctx, func() (err error) {
		if m.version == "" {
			now, err = r.Create(ctx, o, metav1.CreateOptions{FieldManager: manager})
		} else {
			now, err = r.Update(ctx, o, metav1.UpdateOptions{FieldManager: manager})
		}
		return err
	})
	if apierrors.IsConflict(err) || apierrors.IsAlreadyExists(err) {
		there, readErr := m.cluster.get(ctx, m.at)
		if readErr != nil {
			return readErr
		}
		if there == nil {
			return errStale
		}
		if is, _, _ := unstructured.NestedString(there.Object, "data", "record"); is != text { // else only the answer was lost
			return errStale
		}
		now, err = there, nil
	}
	if err != nil {
		return told(m.at, err)
	}
	m.version = now.GetResourceVersion()
	return nil
}

// attempt finds what is known of a task.
func (m *memory) attempt(id string) *attempt {
	if i := slices.IndexFunc(m.Attempts, func(a attempt) bool { return a.ID == id }); i >= 0 {
		return &m.Attempts[i]
	}
	return nil
}

// forget drops what nobody needs any more.
func (m *memory) forget() {
	m.Attempts = m.Attempts[max(0, len(m.Attempts)-keepAttempts):]
	used := map[string]bool{m.Now.Beside: true}
	for name, n := m.Now.Live, 0; m.Releases[name] != nil && n <= keepReleases && !used[name]; n++ {
		used[name] = true
		name = m.Releases[name].Before
	}
	for _, a := range m.Attempts {
		if a.Result == nil {
			used[a.Was.Live], used[a.Was.Beside], used[a.Want.Live], used[a.Want.Beside] = true, true, true, true
		}
	}
	for name := range m.Releases {
		if !used[name] {
			delete(m.Releases, name)
		}
	}
}

// pack gives a value as data of a Secret.
func pack(v any) (string, error) {
	var out bytes.Buffer
	z := gzip.NewWriter(&out)
	err := errors.Join(json.NewEncoder(z).Encode(v), z.Close())
	return base64.StdEncoding.EncodeToString(out.Bytes()), err
}

func unpack(text string, v any) error {
	packed, err := base64.StdEncoding.DecodeString(text)
	if err != nil {
		return err
	}
	z, err := gzip.NewReader(bytes.NewReader(packed))
	if err != nil {
		return err
	}
	return json.NewDecoder(io.LimitReader(z, 100<<20)).Decode(v)
}
