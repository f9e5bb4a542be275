// Package traceparent carries the trace context of a task to the programs that
// its handler starts.
package traceparent

import "context"

// Variable is the environment variable that passes the trace context to a program.
// See https://opentelemetry.io/docs/specs/otel/context/env-carriers/.
const Variable = "TRACEPARENT"

type key struct{}

// With returns a context that carries a task's traceparent value, which may be
// empty.
func With(ctx context.Context, text string) context.Context {
	if text == "" {
		return ctx
	}
	return context.WithValue(ctx, key{}, text)
}

// Of returns the value stored by With.
func Of(ctx context.Context) string {
	text, _ := ctx.Value(key{}).(string)
	return text
}
