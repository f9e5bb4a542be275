package secret

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/hashicorp/vault/api"

	"github.com/penstock-cd/penstock/workers/internal/repeat"
)

// Delays before a failed request is repeated.
const (
	minRenewalDelay  = 250 * time.Millisecond
	lookupRetryDelay = 10 * time.Second
)

// expiry is when a token or a lease expires. It is unset if that is never or unknown.
type expiry struct{ at atomic.Pointer[time.Time] }

func (e *expiry) extend(ttl time.Duration) { e.at.Store(new(time.Now().Add(ttl))) }

// within reports whether the expiry is at most d from now.
func (e *expiry) within(d time.Duration) bool {
	at := e.at.Load()
	return at != nil && time.Until(*at) <= d
}

func (e *expiry) expired() bool { return e.within(0) }

var (
	errNotRenewable = errors.New("it is not renewable")
	errMaxTTL       = errors.New("it has reached its maximum TTL")
)

// keepRenewed calls renew whenever half of the remaining time has passed. It returns why
// no further renewal is possible, or nil if ctx is done.
func (e *expiry) keepRenewed(ctx context.Context, renew func() (ttl time.Duration, err error)) error {
	for {
		before := *e.at.Load()
		delay := max(time.Until(before)/2, minRenewalDelay)
		if !repeat.Pause(ctx, delay) {
			return nil
		}
		ttl, err := renew()
		switch status := statusOf(err); {
		case ctx.Err() != nil:
			return nil
		case err == nil:
			if e.extend(ttl); e.at.Load().Sub(before) < delay/2 {
				return errMaxTTL
			}
		case status != 0 && !isTransientStatus(status):
			return fmt.Errorf("its renewal was rejected with status %d", status)
		case e.expired():
			return errors.New("its renewal failed because Vault was unavailable")
		}
	}
}

// vaultToken is a token that is renewed in the background.
type vaultToken struct {
	expiry
	client      *api.Client
	loginTTL    time.Duration
	stopRenewal context.CancelFunc
	final       chan struct{} // closed when the token has an expiry that is no longer extended
}

// newLoginToken returns the token of a login. A ttl of 0 means that it does not expire.
func newLoginToken(client *api.Client, ttl time.Duration, renewable bool) *vaultToken {
	ctx, cancel := context.WithCancel(context.Background())
	t := &vaultToken{client: client, loginTTL: ttl, stopRenewal: cancel, final: make(chan struct{})}
	if ttl > 0 {
		t.extend(ttl)
		go t.renew(ctx, renewable)
	}
	return t
}

// adoptToken returns a configured token, whose TTL is looked up in the background.
func adoptToken(client *api.Client, mayRenew bool) *vaultToken {
	ctx, cancel := context.WithCancel(context.Background())
	t := &vaultToken{client: client, stopRenewal: cancel, final: make(chan struct{})}
	go func() {
		for {
			self, err := client.Auth().Token().LookupSelfWithContext(ctx)
			if ttl, _ := self.TokenTTL(); ttl > 0 {
				renewable, _ := self.TokenIsRenewable()
				t.extend(ttl)
				t.renew(ctx, renewable && mayRenew)
				return
			}
			if status := statusOf(err); err == nil || status != 0 && !isTransientStatus(status) || !repeat.Pause(ctx, lookupRetryDelay) {
				return
			}
		}
	}()
	return t
}

// renew extends the token for as long as Vault allows.
func (t *vaultToken) renew(ctx context.Context, renewable bool) {
	defer close(t.final)
	if renewable {
		_ = t.keepRenewed(ctx, func() (time.Duration, error) { // the next read logs in again or reports the expired token
			renewed, err := t.client.Auth().Token().RenewSelfWithContext(ctx, 0)
			ttl, _ := renewed.TokenTTL()
			return ttl, err
		})
	}
}

// expiresSoon reports whether the token of a login should be replaced. Renewal keeps at
// least half of the TTL, so this is true only if renewal has ended or is failing.
func (t *vaultToken) expiresSoon() bool { return t.within(t.loginTTL / 3) }
