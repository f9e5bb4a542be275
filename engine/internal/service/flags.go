package service

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"

	"github.com/penstock-cd/penstock/engine/internal/index/flags"
	"github.com/penstock-cd/penstock/engine/record"
	"github.com/penstock-cd/penstock/engine/run"
	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/workflows"
)

// flagEnvironmentView returns the view of a flag in one environment.
func (s *Service) flagEnvironmentView(who Principal, cat *workflows.Catalog, flag, environment string) events.FlagPlaceView {
	place := cat.Known(workflows.FlagPlace(flag, environment))
	at := s.o.Flags.State(cat, flag, environment)
	v := events.FlagPlaceView{Environment: environment, Share: at.Share, Run: at.Run, Unavailable: s.o.Flags.Unavailable(cat, flag, environment)}
	if at.Run != "" {
		v.Since = optionalTimeFromMillis(at.At)
	}
	if e := s.o.Index.Environment(place); e != nil && e.Holder != nil {
		v.Holder = e.Holder.Run
		line, ok := s.o.Index.Run(v.Holder)
		v.Unfinished = ok && line.Status == run.StatusDone
	}
	if at.Off != nil {
		v.Off = &events.FlagOff{By: at.Off.By, Reason: at.Off.Reason, At: *optionalTimeFromMillis(at.Off.At)}
	}
	if s.hasPermission(who, workflows.ActEnvHold, workflows.EnvironmentOf(place)) {
		v.May = []string{"off"}
		if v.Off != nil {
			v.May = []string{"on"}
		}
	}
	return v
}

// switchFlagHandler returns the handler that turns a flag off or on.
func switchFlagHandler(kind string) func(*Service, context.Context, Principal, events.SwitchFlag) (events.Answer, error) {
	return func(s *Service, ctx context.Context, who Principal, req events.SwitchFlag) (a events.Answer, err error) {
		place := workflows.FlagPlace(req.Flag, req.Environment)
		if s.o.Index.Environment(place) == nil {
			if err := s.checkFlagAndEnvironment(req.Flag, req.Environment); err != nil {
				return a, err
			}
		}
		if err := s.checkScopedPermission(who, kind, place); err != nil {
			return a, err
		}
		in := record.Input{ID: who.Name + ":" + req.ID, Kind: kind, Hold: &events.HoldEnvironment{ID: req.ID, Environment: place, Reason: req.Reason}}
		if a = s.sendCommand(ctx, who, record.Environment, place, in); a.Code == events.CodeStopped && kind == record.InFlagOff {
			return s.queueFlagOff(ctx, who, place, in)
		}
		return a, nil
	}
}

// queueFlagOff turns off a flag whose partition is stopped. The command is recorded
// when the partition resumes.
func (s *Service) queueFlagOff(ctx context.Context, who Principal, place string, in record.Input) (a events.Answer, err error) {
	if err := s.requirePermission(who, workflows.ActEnvHold, workflows.EnvironmentOf(place)); err != nil {
		return a, err
	}
	s.setSender(&in, who)
	if err := s.o.Flags.Queue().Add(ctx, place, in, s.Now()); err != nil {
		return a, s.wrapStoreFull("the flag was not turned off", err)
	}
	return events.Answer{Status: events.StatusApplied}, nil
}

// checkFlagAndEnvironment returns an error if the flag or the environment is not
// defined.
func (s *Service) checkFlagAndEnvironment(flag, environment string) error {
	cat := s.o.Definitions.Current()
	switch {
	case cat.Flags[flag] == nil:
		return unknownNameError(events.MissingFlag, flag, cat.Flags)
	case cat.Environments[environment] == nil:
		return s.environmentNotFound(environment)
	}
	return nil
}

// evalFlag returns the variant of a flag that a user gets, and why.
func (s *Service) evalFlag(ctx context.Context, who Principal, req events.EvalFlag) (*events.FlagEvaluation, error) {
	if err := s.checkFlagAndEnvironment(req.Flag, req.Environment); err != nil {
		return nil, err
	}
	if !s.flagReadFilter(who)(req.Flag) { // the explanation quotes the flag's rules
		return nil, s.readDeniedError(who, workflows.KindFlag, req.Flag, "the rules of flag "+req.Flag)
	}
	user := flags.User{Context: map[string]any{}, Now: s.Now()}
	if req.Context != nil {
		user.Context, _ = workflows.Normal(req.Context).(map[string]any)
	}
	user.Key, _ = user.Context["targetingKey"].(string)
	a := s.o.Flags.In(req.Environment).Evaluate(ctx, req.Flag, user)
	out := events.FlagEvaluation{Flag: a.Name, Reason: a.Reason, Error: a.Error, Why: cmp.Or(a.Problem(), explainVariant(a)) + describeRuleErrors(ctx, a, user)}
	if a.Variant != nil {
		out.Variant = a.Variant.Name
		if err := json.Unmarshal(a.Variant.Value, &out.Value); err != nil {
			return nil, err
		}
	}
	return &out, nil
}

// explainVariant explains why a user gets a variant.
func explainVariant(a flags.Answer) string {
	switch {
	case a.Off != nil:
		return "all users get this variant because the flag was " + formatSwitchedOff(a.Off.By, a.Off.Reason)
	case a.Rule > 0:
		rule := a.Rules[a.Rule-1].When
		return fmt.Sprintf("%s matches (%s)", rule.Source, rule.Pos)
	case a.Bucket < 0 && a.Share > 0:
		return "the flag is released to all users"
	case a.Bucket < 0:
		return "the flag is not released to any user"
	}
	return fmt.Sprintf("the flag is released to %d%% of users (buckets below %d), and this user is in bucket %d", a.Share, a.Share*(flags.Buckets/100), a.Bucket)
}

// describeRuleErrors describes the flag rules that failed to evaluate before the
// matching rule was reached. Nothing else tells the user about a misspelled name in
// a rule.
func describeRuleErrors(ctx context.Context, a flags.Answer, user flags.User) (text string) {
	if a.Off != nil || a.Unavailable {
		return ""
	}
	for i, rule := range a.Rules {
		if i+1 == a.Rule {
			break
		}
		if _, err := rule.When.Bool(ctx, map[string]any{"context": user.Context, "now": user.Now}); err != nil {
			text += "; a rule was skipped because of an error: " + err.Error()
		}
	}
	return text
}

func formatSwitchedOff(by, reason string) string {
	return "switched off by " + by + prefixIfSet(": ", reason)
}
