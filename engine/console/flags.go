package console

import (
	"net/http"
	"strings"

	"github.com/penstock-cd/penstock/events"
)

// flagsPage lists every feature flag, with buttons to turn it off and on.
func flagsPage(v *userRequest) page {
	return page{Name: "flags", Title: "Feature flags", Tab: "/environments", Command: "penstock flags", Body: queryRequired[events.Flags](v, events.VerbFlags, nil)}
}

func turnFlagOff(v *userRequest) (string, error) {
	if strings.TrimSpace(v.PostFormValue("reason")) == "" {
		return "", httpErrorf(http.StatusUnprocessableEntity, "turning off a flag needs a reason, which is shown to users who try to release it")
	}
	return switchFlag(v, events.VerbFlagOff)
}

func turnFlagOn(v *userRequest) (string, error) { return switchFlag(v, events.VerbFlagOn) }

func switchFlag(v *userRequest, verb string) (string, error) {
	_, err := v.callService(verb, events.SwitchFlag{ID: commandID(v), Flag: v.PathValue("name"), Environment: v.PostFormValue("environment"), Reason: strings.TrimSpace(v.PostFormValue("reason"))})
	return "/flags", err
}
