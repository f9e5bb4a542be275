package local

import (
	"context"
	"errors"
	"io"
	"log/slog"
	"path"
	"slices"
	"sync"
	"time"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/workers/deploy"
	"github.com/penstock-cd/penstock/workers/deploy/internal/host"
	"github.com/penstock-cd/penstock/workers/internal/blank"
	"github.com/penstock-cd/penstock/workers/internal/secret"
)

// secretCache holds secret values by reference, in memory only. The state on disk has
// only the references.
type secretCache struct {
	mu      sync.Mutex
	values  map[string]cachedSecret
	missing []string // references that have never been resolved successfully
}

type cachedSecret struct {
	value string
	at    time.Time
}

// secretTTL is how long a value is used before it is resolved again.
const secretTTL = time.Minute

func (s *secretCache) store(reference, value string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.values == nil {
		s.values = map[string]cachedSecret{}
	}
	s.values[reference] = cachedSecret{value, time.Now()}
	s.missing = slices.DeleteFunc(s.missing, func(r string) bool { return r == reference })
}

func (s *secretCache) markMissing(reference string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if !slices.Contains(s.missing, reference) {
		s.missing = append(s.missing, reference)
	}
}

func (s *secretCache) missingReferences() []string {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.Clone(s.missing)
}

// redact removes secret values from a result's error, which may include the output of a
// health check and is saved to disk.
func (s *secretCache) redact(r events.Result) events.Result {
	if r.Error != nil {
		r.Error = new(*r.Error)
		r.Error.Message = s.redactText(r.Error.Message)
	}
	return r
}

func (s *secretCache) redactText(text string) string {
	s.mu.Lock()
	defer s.mu.Unlock()
	values := map[string]string{}
	for reference, k := range s.values {
		values[reference] = k.value
	}
	return blank.New(values).Text(text)
}

// allFresh reports whether all references were resolved within secretTTL. Otherwise they
// are all resolved again, so that a user name and its password change together.
func (s *secretCache) allFresh(references map[string]string) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, reference := range references {
		if time.Since(s.values[reference].at) >= secretTTL {
			return false
		}
	}
	return true
}

// resolve returns the secret values for a release. It falls back to the cached value of
// one that cannot be read, so that an instance can restart while a vault is down.
func (s *secretCache) resolve(ctx context.Context, r deploy.Release, log *slog.Logger) (map[string]string, error) {
	ctx = secret.Together(secret.ForApplication(ctx))
	values, fresh := map[string]string{}, s.allFresh(r.Secrets)
	for name, reference := range r.Secrets {
		s.mu.Lock()
		k, ok := s.values[reference]
		s.mu.Unlock()
		values[name] = k.value
		if fresh {
			continue
		}
		now, err := secret.ResolveAll(ctx, map[string]string{name: reference})
		switch {
		case err == nil:
			values[name] = now[name]
			s.store(reference, now[name])
		case !ok:
			s.markMissing(reference)
			return nil, err
		default:
			log.Warn("cannot read a secret; using its previous value", "error", err)
		}
	}
	return values, nil
}

// injectSecrets provides an instance's secrets as variables and files, and redacts them
// from its output to out.
func (s *supervisor) injectSecrets(ctx context.Context, r deploy.Release, instance string, out io.WriteCloser) (deploy.Release, io.WriteCloser, error) {
	values, err := s.secrets.resolve(ctx, r, s.log)
	at := s.host.Secrets()
	if err == nil && at.Only {
		r.Settings.Env, err = secret.Asked(r.Settings.Env, values)
	} else if err == nil {
		r.Settings.Env, err = secret.Environ(r.Settings.Env, values)
	}
	if err == nil && len(values) > 0 {
		r.Settings.Env[filesVariable] = path.Join(at.Seen, instance)
		err = writeSecrets(at, instance, values)
	}
	if failed, ok := errors.AsType[*events.TaskError](err); ok {
		err = &deploy.Failure{Code: failed.Code, Message: failed.Message, Retryable: failed.Retryable}
	}
	return r, redactOutput(at, instance, values, out), err
}

// unstartedInstance is a placeholder for an instance of the live release that lacks a
// secret when the supervisor starts. It is restarted like one that exited.
type unstartedInstance struct {
	name string
	at   time.Time
	why  error
}

var _ host.Instance = unstartedInstance{}

var closedChan = func() chan struct{} { c := make(chan struct{}); close(c); return c }()

func (u unstartedInstance) Name() string                          { return u.name }
func (u unstartedInstance) String() string                        { return "an instance that was not started" }
func (u unstartedInstance) PID() int                              { return 0 }
func (u unstartedInstance) Address() string                       { return "" }
func (u unstartedInstance) Started() time.Time                    { return u.at }
func (u unstartedInstance) Done() <-chan struct{}                 { return closedChan }
func (u unstartedInstance) Exit() string                          { return u.why.Error() }
func (u unstartedInstance) Unlucky() bool                         { return false }
func (u unstartedInstance) Check(context.Context, []string) error { return u.why }
func (u unstartedInstance) Stop()                                 {}
