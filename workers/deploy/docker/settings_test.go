package docker

import (
	"os"
	"reflect"
	"strings"
	"testing"
)

func TestThePageDocumentsEverySetting(t *testing.T) {
	text, err := os.ReadFile("../../../docs/language.md")
	if err != nil {
		t.Fatal(err)
	}
	_, section, _ := strings.Cut(string(text), "### Docker\n")
	for _, of := range []reflect.Type{reflect.TypeFor[config](), reflect.TypeFor[containerOptions]()} {
		for f := range of.Fields() {
			if name, _, _ := strings.Cut(f.Tag.Get("json"), ","); !strings.Contains(section, "`"+name+"`") && !f.Anonymous {
				t.Errorf("docs/language.md does not say what %s is", name)
			}
		}
	}
}
