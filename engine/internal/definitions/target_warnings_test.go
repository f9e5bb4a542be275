package definitions_test

import (
	"log/slog"
	"strings"
	"testing"

	"github.com/penstock-cd/penstock/engine/internal/definitions"
	"github.com/penstock-cd/penstock/engine/internal/testing/natstest"
	"github.com/penstock-cd/penstock/workflows/parse"
)

func TestInvalidTarget_LoadsWithWarning(t *testing.T) {
	kv := natstest.Bucket(t)
	file := parse.File{Name: "e.yaml", Content: []byte("apiVersion: penstock/v1\nkind: Environment\nmetadata: {name: production}\nspec: {target: {local: {prot: 80}}}\n")}
	for _, when := range []string{"applied", "stored"} {
		var log strings.Builder
		s, err := definitions.Open(t.Context(), kv, slog.New(slog.NewTextHandler(&log, nil)), true)
		if err != nil {
			t.Fatal(err)
		}
		setOwner(t, s, "")
		apply(t, s, file)
		apply(t, s, file)
		if s.Current().Environments["production"] == nil || strings.Count(log.String(), "did you mean port?") != 1 {
			t.Errorf("%s: want the environment and one warning, got %v and this log:\n%s", when, s.Current().Environments, &log)
		}
	}
}
