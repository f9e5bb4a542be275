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

// The reader knows the few parts of SARIF 2.1.0 that a finding is made of and
// passes over everything else, since tools differ in the rest and some write
// what the schema does not allow. What the counts depend on must have its
// type: a result that cannot be read is an error, because a gate must not
// decide on a part of a report.

// sarifRun is what a run says of itself, without its results.
type sarifRun struct {
	Tool struct {
		Driver     sarifComponent   `json:"driver"`
		Extensions []sarifComponent `json:"extensions"`
	}
	Invocations []sarifInvocation
	Artifacts   []struct {
		Location sarifURI `json:"location"`
	}
	Elsewhere struct { // externalPropertyFileReferences
		Results []struct{} `json:"results"`
	}
	HasResults bool              // a list of results, which may be empty
	components []*sarifComponent // of Tool, the driver first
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
	RuleID       string         `json:"ruleId"`
	Index        *wholeNumber   `json:"ruleIndex"`
	Rule         sarifReference `json:"rule"`
	Kind         string         `json:"kind"`
	Level        string         `json:"level"`
	Baseline     string         `json:"baselineState"`
	Message      sarifMessage   `json:"message"`
	Locations    []sarifPlace   `json:"locations"`
	Partial      any            `json:"partialFingerprints"`
	Fingerprints any            `json:"fingerprints"`
	Suppressions []struct {
		Status string `json:"status"`
	} `json:"suppressions"`
	Properties sarifProperties `json:"properties"`
	sum        uint64          // of the result as it is written
}

// UnmarshalJSON also takes the sum of the text, which tells two results of
// one rule in one line apart.
func (r *sarifResult) UnmarshalJSON(text []byte) error {
	type plain sarifResult
	if err := json.Unmarshal(text, (*plain)(r)); err != nil {
		return err
	}
	h := fnv.New64a()
	h.Write(text)
	r.sum = h.Sum64()
	return nil
}

// sarifProperties are those that rate a result or a rule.
type sarifProperties struct {
	Severity any `json:"security-severity"`
	Tags     any `json:"tags"`
}

type sarifMessage struct {
	Text      string `json:"text"`
	ID        string `json:"id"`
	Arguments []any  `json:"arguments"`
}

type sarifPlace struct {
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

// wholeNumber may be written as 7.0, which is one too, or in quotes.
type wholeNumber int

func (n *wholeNumber) UnmarshalJSON(text []byte) error {
	if string(text) == "null" {
		return nil
	}
	f, err := strconv.ParseFloat(strings.Trim(string(text), `"`), 64)
	if err != nil || f != math.Trunc(f) || math.Abs(f) > math.MaxInt32 {
		return fmt.Errorf("got %.40s, want a whole number", text)
	}
	*n = wholeNumber(f)
	return nil
}

// readSARIF reads a report. a says how its tool rates; root is the folder
// that was scanned, which is taken off absolute locations. The results are
// decoded one at a time, because there can be hundreds of thousands, and in a
// second pass, because a run may describe its rules behind its results.
func readSARIF(report io.ReadSeeker, a adapter, root string) ([]finding, error) {
	runs, err := readRuns(report)
	if err != nil {
		return nil, err
	}
	for i := range runs {
		if err := runs[i].completed(); err != nil {
			return nil, err
		}
		runs[i].prepare()
	}
	if _, err := report.Seek(0, io.SeekStart); err != nil {
		return nil, err
	}
	var fs []finding
	_, err = eachProperty(report, func(run int, name string, d *json.Decoder) error {
		if name != "results" {
			return d.Decode(&ignored{})
		}
		rated := a.of(runs[run].Tool.Driver.Name)
		_, err := eachElement(d, func() error {
			var r sarifResult
			if err := d.Decode(&r); err != nil || !r.counts() {
				return err
			}
			fs = append(fs, runs[run].finding(&r, rated, root))
			return nil
		})
		return err
	})
	return fs, err
}

// readRuns reads what the runs say of themselves, and passes over the results.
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
			return d.Decode(&run.Elsewhere)
		case "results":
			run.HasResults, err = eachElement(d, func() error { return d.Decode(&ignored{}) })
			return err
		}
		return d.Decode(&ignored{})
	})
	if err == nil && (n == 0 || n > len(runs)) {
		err = errors.New("the report has no runs or an empty run: no tool has scanned")
	}
	return runs, err
}

// completed reports a run whose tool did not get to its end: that it found
// nothing proves nothing then. The specification has an error among the
// notifications mean that the run failed, and has a run that found nothing
// hold an empty list of results.
func (run *sarifRun) completed() error {
	tool := firstOf(line(run.Tool.Driver.Name), "the tool")
	incomplete, reason := false, ""
	for _, in := range run.Invocations {
		incomplete = incomplete || in.Successful != nil && !*in.Successful || in.StartFailure != ""
		reason = firstOf(reason, in.StartFailure)
		for _, n := range append(in.Execution, in.Configuration...) {
			if strings.EqualFold(strings.TrimSpace(n.Level), "error") {
				incomplete, reason = true, firstOf(reason, n.Message.format(nil), n.Exception.Message)
			}
		}
	}
	switch {
	case incomplete:
		return fmt.Errorf("%s reports that it did not complete: %s", tool, firstOf(line(reason), "no reason given"))
	case len(run.Elsewhere.Results) > 0:
		return fmt.Errorf("the results of %s are in separate files, which are not supported: let it write a single report", tool)
	case !run.HasResults:
		return fmt.Errorf("the report of %s has no list of results, so the tool did not scan (without findings the list is empty)", tool)
	}
	return nil
}

// eachProperty calls f for each property of each run of a report, with the
// decoder in front of its value, which f must read. Names are in lower case,
// as some tools write them in capitals. It returns the number of runs.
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
		return d.Decode(&ignored{})
	})
	if err == nil && d.More() {
		err = errors.New("unexpected data after its end")
	}
	if errors.Is(err, io.EOF) {
		err = io.ErrUnexpectedEOF
	}
	if err != nil {
		return runs, fmt.Errorf("the report is not SARIF: %w", err)
	}
	if !hasRuns || !strings.HasPrefix(version, "2.") {
		return runs, errors.New("the report is not SARIF 2.1.0: it has no runs or another version")
	}
	return runs, nil
}

// eachKey calls f for each key of the object that d is in front of.
func eachKey(d *json.Decoder, f func(name string) error) error {
	if t, err := d.Token(); err != nil || t != json.Delim('{') {
		return orWrong(err, t, "an object")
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

// eachElement calls f for each element of the array that d is in front of;
// found is false for a null in its place.
func eachElement(d *json.Decoder, f func() error) (found bool, err error) {
	if t, err := d.Token(); err != nil || t == nil {
		return false, err
	} else if t != json.Delim('[') {
		return false, orWrong(nil, t, "a list")
	}
	for d.More() {
		if err := f(); err != nil {
			return true, err
		}
	}
	_, err = d.Token()
	return true, err
}

func orWrong(err error, got json.Token, want string) error {
	if err != nil {
		return err
	}
	return fmt.Errorf("got %.20q, want %s", fmt.Sprint(got), want)
}

// ignored takes any value and keeps nothing.
type ignored struct{}

func (*ignored) UnmarshalJSON([]byte) error { return nil }
