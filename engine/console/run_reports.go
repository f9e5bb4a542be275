package console

import (
	"crypto/sha256"
	"fmt"
	"net/http"
	"net/url"
	"slices"

	"github.com/penstock-cd/penstock/events"
)

// reportKinds has the label and the end of the file name for each kind of report.
var reportKinds = map[string]struct{ label, suffix string }{
	events.ReportTest:       {"Test report", ".zip"},
	events.ReportScan:       {"Scan report", ".sarif"},
	events.ReportSBOM:       {"Software bill of materials", ".sbom.json"},
	events.ReportProvenance: {"Provenance", ".provenance.json"},
}

// reportRow is a report that can be downloaded.
type reportRow struct {
	Label, URL string
	Task       taskLink
}

// ReportRows returns the stored reports. For a test task without one, it offers the
// task's output.
func (p *resultsPanel) ReportRows() rowWindow[reportRow] {
	var rows []reportRow
	for _, t := range p.Tests {
		if !slices.ContainsFunc(p.Reports, func(r events.ReportFile) bool { return r.Run == t.Run && r.State == t.State }) {
			rows = append(rows, reportRow{"Test output", (&logPage{Run: t.Run, State: t.State}).Whole(), p.Task(t.Run, t.State)})
		}
	}
	for _, r := range p.Reports {
		rows = append(rows, reportRow{reportKinds[r.Kind].label, "/runs/" + url.PathEscape(r.Run) + "/report?" + url.Values{"state": {r.State}, "kind": {r.Kind}}.Encode(), p.Task(r.Run, r.State)})
	}
	return windowOf(p, "reports", rows)
}

// serveReportDownload sends a report of a run as a file. Its content comes from the
// change under review, so the browser must never render it.
func serveReportDownload(w http.ResponseWriter, v *userRequest) {
	fail := func(err error) { v.console.writePage(w, v.user.Name, errorPage(err)) }
	results, err := queryService[events.RunResults](v, events.VerbResults, events.GetResults{Run: v.PathValue("run")})
	if err != nil {
		fail(err)
		return
	}
	i := slices.IndexFunc(results.Reports, func(r events.ReportFile) bool {
		return r.Run == results.Run && r.State == v.FormValue("state") && r.Kind == v.FormValue("kind")
	})
	if i < 0 {
		fail(httpErrorf(http.StatusNotFound, "this run has no such report"))
		return
	}
	report, hash := results.Reports[i], sha256.New()
	for req := (events.ReadArtifact{Digest: report.Digest, Run: report.Run}); ; {
		part, err := queryService[events.ArtifactPart](v, events.VerbArtifact, req)
		hash.Write(part.Data)
		switch {
		case err != nil && httpStatusOf(err) == http.StatusNotFound:
			err = httpErrorf(http.StatusGone, "the report is no longer stored")
		case err == nil && part.Done && fmt.Sprintf("sha256:%x", hash.Sum(nil)) != report.Digest:
			err = httpErrorf(http.StatusInternalServerError, "the stored report does not match its digest")
		}
		switch {
		case err != nil && req.After > 0:
			panic(http.ErrAbortHandler) // otherwise the truncated file would look complete
		case err != nil:
			fail(err)
			return
		case req.After == 0:
			w.Header().Set("Content-Type", "application/octet-stream")
			w.Header().Set("Content-Security-Policy", "default-src 'none'; sandbox allow-downloads")
			w.Header().Set("Content-Disposition", fmt.Sprintf("attachment; filename=%q", sanitizeFileName(shortID(report.Run)+"-"+report.State)+reportKinds[report.Kind].suffix))
		}
		if _, err := w.Write(part.Data); err != nil || part.Done {
			return
		}
		req.After = part.Next
	}
}
