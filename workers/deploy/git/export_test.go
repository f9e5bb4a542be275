package git

import "reflect"

// Documented lists the types whose JSON keys users write.
var Documented = []reflect.Type{reflect.TypeFor[config](), reflect.TypeFor[place](), reflect.TypeFor[extraValue](), reflect.TypeFor[render](), reflect.TypeFor[live](), reflect.TypeFor[mergeRequest]()}
