package docker

import (
	"os"
	"reflect"
	"strings"
	"testing"
)

func TestThePageDocumentsEverySetting(t *testing.T) {
	text, err := os.ReadFile("../../../docs/docker-reference.md")
	if err != nil {
		t.Fatal(err)
	}
	for _, of := range []reflect.Type{reflect.TypeFor[config](), reflect.TypeFor[containerOptions]()} {
		for f := range of.Fields() {
			if name, _, _ := strings.Cut(f.Tag.Get("json"), ","); !strings.Contains(string(text), "`"+name+"`") && !f.Anonymous {
				t.Errorf("docs/docker-reference.md does not document %s", name)
			}
		}
	}
}
