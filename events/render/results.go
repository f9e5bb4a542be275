package render

import (
	"fmt"

	"github.com/penstock-cd/penstock/events"
)

// Tests describes test counts, such as "212 tests passed" or "2 of 212 tests failed".
func Tests(passed, failed int) string {
	switch {
	case failed > 0:
		return fmt.Sprintf("%d of %s failed", failed, Count(passed+failed, "test"))
	case passed == 0:
		return "no tests ran"
	}
	return Count(passed, "test") + " passed"
}

// UnknownComparison explains a value of events.ScanResult.Unknown.
func UnknownComparison(reason string) string {
	switch reason {
	case events.ScanNoBaseline:
		return "no scan of the live version is available"
	case events.ScanUnreadable:
		return "you do not have access to the scan of the live version"
	case events.ScanOtherScanner:
		return "the live version was scanned with different tools"
	case events.ScanBaselineTruncated:
		return "the scan of the live version does not list all of its findings"
	case events.ScanBaselineUnchecked:
		return "the live version was not checked for vulnerabilities"
	}
	return reason
}
