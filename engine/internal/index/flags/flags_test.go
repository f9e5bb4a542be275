package flags_test

import (
	"context"
	"fmt"
	"strconv"
	"testing"
	"time"

	"github.com/penstock-cd/penstock/engine/env"
	"github.com/penstock-cd/penstock/engine/internal/index/flags"
	"github.com/penstock-cd/penstock/workflows"
	"github.com/penstock-cd/penstock/workflows/parse"
)

const definitions = `apiVersion: penstock/v1
kind: Environment
metadata: {name: staging}
spec: {target: {local: {}}}
---
apiVersion: penstock/v1
kind: Environment
metadata: {name: live, formerly: [production]}
spec: {target: {local: {}}}
---
apiVersion: penstock/v1
kind: Flag
metadata: {name: new-checkout}
spec:
  shares: {staging: 100, production: 10}
  targeting:
    - {when: context.plan == "beta", variant: on}
    - {when: context.age % 2 == 1 && context.age > 90, variant: on}
---
apiVersion: penstock/v1
kind: Flag
metadata: {name: theme}
spec:
  variants: {old: plain, new: blue}
  released: new
  default: old
---
apiVersion: penstock/v1
kind: Flag
metadata: {name: rate}
spec:
  variants: {full: 1, half: 0.5}
  released: half
  default: full
`

// installation holds definitions and flag states.
type installation struct {
	cat         *workflows.Catalog
	flagStates  map[string]env.Flag
	changeCount uint64
}

func newInstallation(t testing.TB, text string) *installation {
	set, problems := parse.Files([]parse.File{{Name: "flags.yaml", Content: []byte(text)}})
	for _, p := range problems {
		if !p.Warning {
			t.Fatal(p.Error())
		}
	}
	return &installation{cat: set.Catalog(), flagStates: map[string]env.Flag{}}
}

func (i *installation) flags() *flags.Flags {
	return flags.New(flags.Source{Definitions: func() *workflows.Catalog { return i.cat }, Changed: func() uint64 { return i.changeCount },
		Place: func(name string) *env.Environment {
			if at, ok := i.flagStates[name]; ok {
				return &env.Environment{Name: name, Flag: &at}
			}
			return nil
		}})
}

func (i *installation) setFlag(place string, at env.Flag) {
	i.flagStates[place] = at
	i.changeCount++
}

func newUser(key string, attributes ...any) flags.User {
	u := flags.User{Key: key, Context: map[string]any{}, Now: time.Now()}
	for i := 0; i < len(attributes); i += 2 {
		u.Context[attributes[i].(string)] = attributes[i+1]
	}
	return u
}

func formatAnswer(a flags.Answer) string {
	if a.Error != "" {
		return a.Error
	}
	return fmt.Sprintf("%s %s %s", a.Variant.Name, a.Variant.Value, a.Reason)
}

func TestEvaluate(t *testing.T) {
	in := newInstallation(t, definitions)
	all := in.flags()
	for _, c := range []struct {
		place     string
		at        env.Flag
		flag      string
		user      flags.User
		in, wants string
	}{
		{"", env.Flag{}, "new-checkout", newUser(""), "staging", "on true SPLIT"}, // the rollout percentage comes from the definition
		{"", env.Flag{}, "new-checkout", newUser(""), "live", flags.KeyMissing},
		{"", env.Flag{}, "new-checkout", newUser("", "plan", "beta"), "live", "on true TARGETING_MATCH"},
		{"", env.Flag{}, "new-checkout", newUser("", "age", int64(93)), "live", "on true TARGETING_MATCH"},
		{"new-checkout@production", env.Flag{Run: "r", Share: 0}, "new-checkout", newUser("ana"), "live", "off false SPLIT"}, // a run overrides the definition
		{"new-checkout@production", env.Flag{Run: "r", Share: 100}, "new-checkout", newUser(""), "production", "on true SPLIT"},
		{"new-checkout@production", env.Flag{Run: "r", Share: 100, Off: &env.Off{By: "ana"}}, "new-checkout", newUser("", "plan", "beta"), "live", "off false STATIC"},
		{"new-checkout@production", env.Flag{Off: &env.Off{By: "ana"}}, "new-checkout", newUser(""), "live", "off false STATIC"},
		{"", env.Flag{}, "theme", newUser("ana"), "live", "old \"plain\" STATIC"},
		{"theme@production", env.Flag{Run: "r", Share: 100}, "theme", newUser(""), "live", `new "blue" STATIC`},
		{"", env.Flag{}, "rate", newUser(""), "live", "full 1.0 STATIC"}, // written with a fraction, like the other variant
		{"", env.Flag{}, "nothing", newUser(""), "live", flags.NotFound},
	} {
		if c.place != "" {
			in.setFlag(c.place, c.at)
		}
		if got := formatAnswer(all.In(c.in).Evaluate(t.Context(), c.flag, c.user)); got != c.wants {
			t.Errorf("%s in %s with %+v: %s, want %s", c.flag, c.in, c.at, got, c.wants)
		}
	}
	if all.In("elsewhere") != nil {
		t.Error("an environment that is not defined has flags")
	}
}

// Bucket assignments must never change, or some users would lose a feature and
// others would gain it.
func TestBucket_IsStable(t *testing.T) {
	for _, c := range []struct {
		flag, user string
		want       int
	}{{"new-checkout", "ana", 565}, {"new-checkout", "ben", 5715}, {"theme", "ana", 5545}, {"theme", "user-42", 8037}} {
		if got := flags.Bucket(c.flag, c.user); got != c.want {
			t.Errorf("%s is in bucket %d of %s, and was in %d", c.user, got, c.flag, c.want)
		}
	}
}

func TestEvaluate_GrowingRolloutKeepsUsers(t *testing.T) {
	in := newInstallation(t, definitions)
	all := in.flags()
	const users = 5000
	has, both := map[string]bool{}, 0
	for _, share := range []int{1, 5, 25, 50, 99, 100} {
		in.setFlag("theme@production", env.Flag{Run: "r", Share: share})
		in.setFlag("rate@production", env.Flag{Run: "r", Share: share})
		set, n := all.In("production"), 0
		for i := range users {
			id := "user-" + strconv.Itoa(i)
			theme := set.Evaluate(t.Context(), "theme", newUser(id)).Variant.Name == "new"
			if has[id] && !theme {
				t.Fatalf("%s has lost the flag at %d %%", id, share)
			}
			if has[id] = theme; theme {
				n++
			}
			if share == 50 && theme && set.Evaluate(t.Context(), "rate", newUser(id)).Variant.Name == "half" {
				both++
			}
		}
		if want := users * share / 100; n < want-users/40 || n > want+users/40 {
			t.Errorf("%d of %d users have the flag at %d %%", n, users, share)
		}
	}
	if both < users/5 || both > users*3/10 { // expect about a quarter of the users, because flags select users independently
		t.Errorf("%d of %d users have both flags at 50 %%", both, users)
	}
}

func BenchmarkEvaluate(b *testing.B) {
	in := newInstallation(b, definitions)
	in.setFlag("theme@production", env.Flag{Run: "r", Share: 50})
	in.setFlag("new-checkout@production", env.Flag{Run: "r", Share: 50})
	all := in.flags()
	for _, flag := range []string{"theme", "new-checkout"} { // new-checkout has targeting rules, and theme does not
		b.Run(flag, func(b *testing.B) {
			u := newUser("ana", "plan", "free", "age", int64(40))
			for b.Loop() {
				all.In("production").Evaluate(context.Background(), flag, u)
			}
		})
	}
}
