package scan

import (
	"encoding/json"
	"errors"
	"fmt"
	"hash/fnv"
	"io"
	"math"
	"strconv"
	"strings"

	"golang.org/x/text/encoding/unicode"
	"golang.org/x/text/transform"
)

// The reader decodes only the parts of SARIF 2.1.0 that a finding needs and skips the
// rest, where tools differ and some violate the schema. Fields that affect the counts
// must have the correct type: an unreadable result is an error, because a gate must
// not be evaluated on a partial report.

// sarifRun is the metadata of a run, without its results.
type sarifRun struct {
	Tool struct {
		Driver     sarifComponent   `json:"driver"`
		Extensions []sarifComponent `json:"extensions"`
	}
	Invocations []sarifInvocation
	Artifacts   []struct {
		Location sarifURI `json:"location"`
	}
	External struct { // SARIF's externalPropertyFileReferences
		Results []struct{} `json:"results"`
	}
	HasResults bool              // the run has a results array, possibly empty
	components []*sarifComponent // components of Tool, driver first
}

type sarifInvocation struct {
	Successful    *bool               `json:"executionSuccessful"`
	StartFailure  string              `json:"processStartFailureMessage"`
	Execution     []sarifNotification `json:"toolExecutionNotifications"`
	Configuration []sarifNotification `json:"toolConfigurationNotifications"`
	Overrides     []struct {
		Rule          sarifReference     `json:"descriptor"`
		Configuration sarifConfiguration `json:"configuration"`
	} `json:"ruleConfigurationOverrides"`
}

type sarifNotification struct {
	Level     string       `json:"level"`
	Message   sarifMessage `json:"message"`
	Exception struct {
		Message string `json:"message"`
	} `json:"exception"`
}

type sarifConfiguration struct {
	Level string `json:"level"`
}

type sarifResult struct {
	RuleID       string          `json:"ruleId"`
	Index        *wholeNumber    `json:"ruleIndex"`
	Rule         sarifReference  `json:"rule"`
	Kind         string          `json:"kind"`
	Level        string          `json:"level"`
	Baseline     string          `json:"baselineState"`
	Message      sarifMessage    `json:"message"`
	Locations    []sarifLocation `json:"locations"`
	Partial      any             `json:"partialFingerprints"`
	Fingerprints any             `json:"fingerprints"`
	Suppressions []struct {
		Status string `json:"status"`
	} `json:"suppressions"`
	Properties sarifProperties `json:"properties"`
	hash       uint64          // hash of the raw JSON
}

// UnmarshalJSON also hashes the raw JSON, to distinguish two results for the same rule
// on the same line.
func (r *sarifResult) UnmarshalJSON(text []byte) error {
	type plain sarifResult
	if err := json.Unmarshal(text, (*plain)(r)); err != nil {
		return err
	}
	h := fnv.New64a()
	h.Write(text)
	r.hash = h.Sum64()
	return nil
}

// sarifProperties holds the properties that determine the severity of a result or rule.
type sarifProperties struct {
	Severity any `json:"security-severity"`
	Tags     any `json:"tags"`
}

type sarifMessage struct {
	Text      string `json:"text"`
	ID        string `json:"id"`
	Arguments []any  `json:"arguments"`
}

type sarifLocation struct {
	Physical struct {
		Artifact sarifURI `json:"artifactLocation"`
		Region   struct {
			StartLine   wholeNumber `json:"startLine"`
			StartColumn wholeNumber `json:"startColumn"`
		} `json:"region"`
	} `json:"physicalLocation"`
	Logical []struct {
		Name      string `json:"name"`
		Qualified string `json:"fullyQualifiedName"`
	} `json:"logicalLocations"`
}

type sarifURI struct {
	URI   string       `json:"uri"`
	Index *wholeNumber `json:"index"`
}

// wholeNumber is an integer that may also be written as 7.0 or in quotes.
type wholeNumber int

func (n *wholeNumber) UnmarshalJSON(text []byte) error {
	if string(text) == "null" {
		return nil
	}
	f, err := strconv.ParseFloat(strings.Trim(string(text), `"`), 64)
	if err != nil || f != math.Trunc(f) || math.Abs(f) > math.MaxInt32 {
		return fmt.Errorf("expected a whole number, got %.40s", text)
	}
	*n = wholeNumber(f)
	return nil
}

// readSARIF reads a report, using a to determine severities. root is the scanned
// directory and is stripped from absolute locations. Results are decoded one at a time
// because there can be hundreds of thousands, and in a second pass because a run may
// list its rules after its results.
func readSARIF(report io.ReadSeeker, a adapter, root string) ([]finding, error) {
	runs, err := readRuns(report)
	if err != nil {
		return nil, err
	}
	for i := range runs {
		if err := runs[i].checkCompleted(); err != nil {
			return nil, err
		}
		runs[i].indexRules()
	}
	if _, err := report.Seek(0, io.SeekStart); err != nil {
		return nil, err
	}
	var fs []finding
	_, err = eachProperty(report, func(run int, name string, d *json.Decoder) error {
		if name != "results" {
			return d.Decode(&discardedValue{})
		}
		rated := a.forDriver(runs[run].Tool.Driver.Name)
		_, err := eachElement(d, func() error {
			var r sarifResult
			if err := d.Decode(&r); err != nil || !r.isActiveFinding() {
				return err
			}
			fs = append(fs, runs[run].finding(&r, rated, root))
			return nil
		})
		return err
	})
	return fs, err
}

// readRuns reads the metadata of each run and skips the results.
func readRuns(report io.Reader) ([]sarifRun, error) {
	var runs []sarifRun
	n, err := eachProperty(report, func(i int, name string, d *json.Decoder) (err error) {
		for len(runs) <= i {
			runs = append(runs, sarifRun{})
		}
		switch run := &runs[i]; name {
		case "tool":
			return d.Decode(&run.Tool)
		case "invocations":
			return d.Decode(&run.Invocations)
		case "artifacts":
			return d.Decode(&run.Artifacts)
		case "externalpropertyfilereferences":
			return d.Decode(&run.External)
		case "results":
			run.HasResults, err = eachElement(d, func() error { return d.Decode(&discardedValue{}) })
			return err
		}
		return d.Decode(&discardedValue{})
	})
	if err == nil && (n == 0 || n > len(runs)) {
		err = errors.New("the report has no runs or an empty run, so nothing was scanned")
	}
	return runs, err
}

// checkCompleted returns an error if the run's tool did not finish, in which case an
// absence of findings proves nothing. By the specification, an error notification
// means that the run failed, and a run without findings has an empty results array.
func (run *sarifRun) checkCompleted() error {
	tool := firstNonBlank(sanitizeLine(run.Tool.Driver.Name), "the tool")
	incomplete, reason := false, ""
	for _, in := range run.Invocations {
		incomplete = incomplete || in.Successful != nil && !*in.Successful || in.StartFailure != ""
		reason = firstNonBlank(reason, in.StartFailure)
		for _, n := range append(in.Execution, in.Configuration...) {
			if strings.EqualFold(strings.TrimSpace(n.Level), "error") {
				incomplete, reason = true, firstNonBlank(reason, n.Message.format(nil), n.Exception.Message)
			}
		}
	}
	switch {
	case incomplete:
		return fmt.Errorf("%s reports that it did not complete: %s", tool, firstNonBlank(sanitizeLine(reason), "no reason given"))
	case len(run.External.Results) > 0:
		return fmt.Errorf("the results of %s are in separate files, which is not supported; configure it to write a single report", tool)
	case !run.HasResults:
		return fmt.Errorf("the report from %s has no results list, so the tool did not scan (a clean scan has an empty list)", tool)
	}
	return nil
}

// eachProperty calls f for each property of each run in a report, with the decoder
// positioned at the value, which f must consume. Names are lowercased because some
// tools capitalize them. It returns the number of runs.
func eachProperty(report io.Reader, f func(run int, name string, d *json.Decoder) error) (runs int, err error) {
	d := json.NewDecoder(transform.NewReader(report, unicode.BOMOverride(transform.Nop)))
	if !d.More() {
		return 0, errors.New("the report is empty")
	}
	version, hasRuns := "", false
	err = eachKey(d, func(name string) (err error) {
		switch name {
		case "version":
			return d.Decode(&version)
		case "runs":
			hasRuns, err = eachElement(d, func() error {
				runs++
				return eachKey(d, func(name string) error { return f(runs-1, name, d) })
			})
			return err
		}
		return d.Decode(&discardedValue{})
	})
	if err == nil && d.More() {
		err = errors.New("unexpected trailing data")
	}
	if errors.Is(err, io.EOF) {
		err = io.ErrUnexpectedEOF
	}
	if err != nil {
		return runs, fmt.Errorf("the report is not SARIF: %w", err)
	}
	if !hasRuns || !strings.HasPrefix(version, "2.") {
		return runs, errors.New("the report is not SARIF 2.1.0: it has no runs or a different version")
	}
	return runs, nil
}

// eachKey calls f for each key of the next object in d.
func eachKey(d *json.Decoder, f func(name string) error) error {
	if t, err := d.Token(); err != nil || t != json.Delim('{') {
		return tokenError(err, t, "an object")
	}
	for d.More() {
		t, err := d.Token()
		if err != nil {
			return err
		}
		if err := f(strings.ToLower(t.(string))); err != nil {
			return err
		}
	}
	_, err := d.Token()
	return err
}

// eachElement calls f for each element of the next array in d. found is false if the
// value is null.
func eachElement(d *json.Decoder, f func() error) (found bool, err error) {
	if t, err := d.Token(); err != nil || t == nil {
		return false, err
	} else if t != json.Delim('[') {
		return false, tokenError(nil, t, "a list")
	}
	for d.More() {
		if err := f(); err != nil {
			return true, err
		}
	}
	_, err = d.Token()
	return true, err
}

func tokenError(err error, got json.Token, want string) error {
	if err != nil {
		return err
	}
	return fmt.Errorf("expected %s, got %.20q", want, fmt.Sprint(got))
}

// discardedValue decodes any JSON value and discards it.
type discardedValue struct{}

func (*discardedValue) UnmarshalJSON([]byte) error { return nil }
