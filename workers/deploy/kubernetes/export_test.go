package kubernetes

import "reflect"

// ConfigType is the type whose settings the documentation must cover.
var ConfigType = reflect.TypeFor[config]()
