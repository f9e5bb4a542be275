package git

import "reflect"

// Documented are the structures whose keys users write.
var Documented = []reflect.Type{reflect.TypeFor[config](), reflect.TypeFor[place](), reflect.TypeFor[live](), reflect.TypeFor[mergeRequest]()}
