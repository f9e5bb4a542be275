package kubernetes

import (
	"context"
	"crypto/sha256"
	"encoding/base64"
	"encoding/hex"
	"fmt"
	"regexp"
	"slices"
	"strings"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/events/render"
	"github.com/penstock-cd/penstock/workers/deploy"
)

// releaseState is an environment's live release, and an optional canary (Beside)
// with its share of the traffic. Both are keys of environmentRecord.Releases.
type releaseState struct {
	Live   string `json:"live,omitempty"`
	Beside string `json:"beside,omitempty"`
	Weight int    `json:"weight,omitempty"`
}

// attempt is the record of a deployment task that reached the cluster.
type attempt struct {
	ID     string         `json:"id"`
	Was    releaseState   `json:"was"`
	Want   releaseState   `json:"want"`
	Shift  bool           `json:"shift,omitempty"`  // the new release takes all traffic alongside the old one before replacing it
	Undo   string         `json:"undo,omitempty"`   // the artifact being rolled back
	Served bool           `json:"served,omitempty"` // the attempt has served or interrupted traffic
	Result *events.Result `json:"result,omitempty"`
}

// environmentRecord is an environment's state as stored in a cluster.
type environmentRecord struct {
	Fence    events.Fence        `json:"fence"` // the highest fence seen
	Now      releaseState        `json:"now"`
	Attempts []attempt           `json:"attempts,omitempty"` // oldest first
	Objects  []objectKey         `json:"objects,omitempty"`  // all objects that may exist
	Stopped  string              `json:"stopped,omitempty"`  // the release that was live before a stop
	Retained []objectKey         `json:"retained,omitempty"` // objects that left the manifests and were not deleted
	Releases map[string]*release `json:"releases,omitempty"`
	// Helm has the latest revision that Penstock started for each Helm release, by name.
	Helm map[string]*helmOperation `json:"helm,omitempty"`
}

// Limits of an environmentRecord.
const (
	retainedAttempts = 5
	retainedReleases = 3       // formerly live releases, in addition to those in use
	maxRecordSize    = 1000000 // compressed bytes; a Secret holds at most 1 MiB
)

// envScope identifies one environment of one installation in a namespace.
type envScope struct{ installation, environment string }

var invalidNameChars = regexp.MustCompile(`[^a-z0-9]+`)

// objectNamePrefix returns the prefix of the names of objects created for an
// environment.
func objectNamePrefix(environment string) string {
	name := strings.Trim(invalidNameChars.ReplaceAllString(strings.ToLower(environment), "-"), "-")
	return "penstock-" + render.TruncateBytes(name, 100)
}

func (s envScope) recordKey(namespace string) objectKey {
	sum := sha256.Sum256([]byte(s.installation + "/" + s.environment))
	return objectKey{"v1", "Secret", namespace, objectNamePrefix(s.environment) + "-" + hex.EncodeToString(sum[:4])}
}

// errStale means that a newer task has reached the environment.
var errStale = &deploy.Failure{Code: "stale_fence", Message: "superseded by a newer deployment to the environment"}

// recordStore holds an environmentRecord and persists it in a Secret.
type recordStore struct {
	environmentRecord
	cluster *cluster
	envScope
	secretKey       objectKey
	resourceVersion string // "" if the Secret does not exist
}

// loadRecord reads the record of an environment.
func loadRecord(ctx context.Context, c *cluster, s envScope) (*recordStore, error) {
	m := &recordStore{cluster: c, envScope: s, secretKey: s.recordKey(c.namespace)}
	return m, m.reload(ctx)
}

func (m *recordStore) reload(ctx context.Context) error {
	o, err := m.cluster.get(ctx, m.secretKey)
	m.environmentRecord, m.resourceVersion = environmentRecord{}, ""
	if err == nil && o != nil {
		m.resourceVersion = o.GetResourceVersion()
		if m.environmentRecord, err = decodeRecord(o); err != nil {
			err = fmt.Errorf("cannot read secret %s in namespace %s: %w", m.secretKey.Name, m.secretKey.Namespace, err)
		}
	}
	if m.Releases == nil {
		m.Releases = map[string]*release{}
	}
	if m.Helm == nil {
		m.Helm = map[string]*helmOperation{}
	}
	return err
}

// save writes the record. It returns errStale if another writer has changed it since
// it was read.
func (m *recordStore) save(ctx context.Context) error {
	text, err := encodeRecord(m.environmentRecord)
	for keep := retainedReleases - 1; err == nil && keep >= 0 && base64.StdEncoding.DecodedLen(len(text)) > maxRecordSize; keep-- {
		m.dropOldReleases(keep)
		text, err = encodeRecord(m.environmentRecord)
	}
	if err != nil {
		return err
	}
	if size := base64.StdEncoding.DecodedLen(len(text)); size > maxRecordSize {
		return &deploy.Failure{Code: "manifests_too_large", Message: fmt.Sprintf("the live and the new manifests take %d KB compressed, but the cluster can store only %d KB; leave out large definitions that rarely change", size/1000, maxRecordSize/1000)}
	}
	o := m.secretKey.newObject()
	o.SetLabels(map[string]string{labelEnvironment: labelValue(m.environment), labelRole: "record"})
	o.SetAnnotations(map[string]string{annotationInstallation: m.installation, annotationEnvironment: m.environment})
	o.SetResourceVersion(m.resourceVersion)
	o.Object["data"] = map[string]any{recordDataKey: text}
	r, _, err := m.cluster.resourceClient(ctx, m.secretKey)
	if err != nil {
		return err
	}
	var now *object
	err = retryTransient(ctx, func() (err error) {
		if m.resourceVersion == "" {
			now, err = r.Create(ctx, o, metav1.CreateOptions{FieldManager: fieldManager})
		} else {
			now, err = r.Update(ctx, o, metav1.UpdateOptions{FieldManager: fieldManager})
		}
		return err
	})
	if apierrors.IsConflict(err) || apierrors.IsAlreadyExists(err) {
		there, readErr := m.cluster.get(ctx, m.secretKey)
		if readErr != nil {
			return readErr
		}
		if there == nil {
			return errStale
		}
		if stringField(there, "data", recordDataKey) != text { // if the stored record is ours, the write succeeded and only the response was lost
			return errStale
		}
		now, err = there, nil
	}
	if err != nil {
		return wrapAPIError(m.secretKey, err)
	}
	m.resourceVersion = now.GetResourceVersion()
	return nil
}

// findAttempt returns the attempt with an ID, or nil.
func (m *recordStore) findAttempt(id string) *attempt {
	if i := slices.IndexFunc(m.Attempts, func(a attempt) bool { return a.ID == id }); i >= 0 {
		return &m.Attempts[i]
	}
	return nil
}

// trimHistory drops old attempts and unreferenced releases.
func (m *recordStore) trimHistory() {
	m.Attempts = m.Attempts[max(0, len(m.Attempts)-retainedAttempts):]
	m.dropOldReleases(retainedReleases)
}

// dropOldReleases drops all releases except those in use and the newest keep that were
// live before.
func (m *recordStore) dropOldReleases(keep int) {
	used := map[string]bool{m.Now.Beside: true, m.Stopped: true}
	for name, n := m.Now.Live, 0; m.Releases[name] != nil && n <= keep && !used[name]; n++ {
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
