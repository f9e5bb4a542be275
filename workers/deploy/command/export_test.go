package command

import "reflect"

// Documented lists the types whose JSON keys users write or read.
var Documented = []reflect.Type{reflect.TypeFor[config](), reflect.TypeFor[commandInput](), reflect.TypeFor[commandOutput](), reflect.TypeFor[versions]()}
