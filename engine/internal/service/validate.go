package service

import (
	"fmt"
	"reflect"
	"strings"

	"github.com/go-playground/validator/v10"

	"github.com/penstock-cd/penstock/events/render"
)

// newValidator returns a validator that reports fields by their JSON names.
func newValidator() *validator.Validate {
	v := validator.New(validator.WithRequiredStructEnabled())
	v.RegisterTagNameFunc(func(f reflect.StructField) string {
		name, _, _ := strings.Cut(f.Tag.Get("json"), ",")
		return name
	})
	return v
}

// describeFieldError explains which constraint a field of a request violates.
func describeFieldError(f validator.FieldError) string {
	limit := f.Param()
	switch f.Kind() {
	case reflect.String:
		limit += " characters long"
	case reflect.Slice, reflect.Map:
		limit += " items long"
	}
	problem := fmt.Sprintf("is invalid (%s %s)", f.ActualTag(), f.Param())
	switch f.ActualTag() {
	case "required", "required_without":
		problem = "is required"
	case "excluded_without":
		problem = "requires " + strings.ToLower(f.Param())
	case "max", "lte":
		problem = "must be at most " + limit
	case "min", "gte":
		problem = "must be at least " + limit
	case "lt":
		problem = "must be less than " + limit
	case "oneof":
		problem = "must be " + render.Or(strings.Fields(f.Param()))
	}
	return fmt.Sprintf("request field %q %s", f.Field(), problem)
}
