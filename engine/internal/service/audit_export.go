package service

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/penstock-cd/penstock/engine/evidence"
	"github.com/penstock-cd/penstock/engine/record"
	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/events/bus"
	"github.com/penstock-cd/penstock/workflows"
)

// Limits on an evidence archive, which is built in memory.
const (
	maxExportedRuns        = 200      // maximum number of runs, counting the exported run and its descendants
	maxExportedReportBytes = 64 << 20 // further reports are only listed by digest
)

// exportRun builds an evidence archive for a run and stores it as an artifact, which
// the caller fetches by digest. The archive contains definitions and roles, so this
// requires permission to read everything.
func (s *Service) exportRun(ctx context.Context, who Principal, req events.ExportRun) (*events.Exported, error) {
	line, err := s.resolveRun(ctx, req.Run)
	if err != nil {
		return nil, err
	}
	info := s.o.Info(ctx)
	x := &exporter{s: s, ctx: ctx, workflowsByCatalog: map[string]map[string]bool{}, notifiedChannels: map[string]bool{}, reports: map[string]bool{}, e: evidence.Evidence{
		Manifest: evidence.Manifest{Run: line.ID, Installation: s.o.Definitions.Installation(), Version: info.Version, At: s.Now().UTC(), By: who.Name},
		Records:  map[string][][]byte{}, Catalogs: map[string][]events.DefinitionText{}, Reports: map[string][]byte{}}}
	if err := errors.Join(x.collectRuns(line.ID), x.collectDefinitions(), x.fetchReports()); err != nil {
		return nil, err
	}
	archive, err := evidence.Write(&x.e, s.o.Key)
	if err != nil {
		return nil, err
	}
	digest, size, err := s.artifacts.Put(ctx, "evidence of run "+line.ID, bytes.NewReader(archive))
	if err != nil {
		return nil, s.wrapStoreFull("the archive was not stored", err)
	}
	return &events.Exported{Run: line.ID, Digest: digest, Size: size}, nil
}

// exporter collects the contents of an evidence archive.
type exporter struct {
	s                  *Service
	ctx                context.Context
	e                  evidence.Evidence
	workflowsByCatalog map[string]map[string]bool // catalog digest → workflows whose runs used that catalog
	notifiedChannels   map[string]bool
	reports            map[string]bool // digests of the reports to include
}

// collectRuns reads the records of a run and of its descendants.
func (x *exporter) collectRuns(first string) error {
	todo := []string{first}
	for len(todo) > 0 {
		id := todo[0]
		todo = todo[1:]
		if x.e.Records[id] != nil || slices.ContainsFunc(x.e.Runs, func(r evidence.Run) bool { return r.ID == id }) {
			continue
		}
		if len(x.e.Runs) == maxExportedRuns {
			return requestErrorf(events.CodeInvalid, "run %s started more than %d runs, which is too many for one archive; export them one by one", first, maxExportedRuns-1)
		}
		list, err := x.s.loadRunRecords(x.ctx, id)
		if err != nil {
			return err
		}
		of := evidence.Run{ID: id, Records: len(list)}
		for _, stored := range list {
			of.Head = record.Hash(stored.Data)
			x.e.Records[id] = append(x.e.Records[id], stored.Data)
			children, err := x.scanRecord(stored.Data)
			if err != nil {
				return fmt.Errorf("run %s: %w", id, err)
			}
			todo = append(todo, children...)
		}
		x.e.Runs = append(x.e.Runs, of)
	}
	return nil
}

// scanRecord collects the catalogs, channels and reports that a record refers to,
// and returns the child runs that it starts.
func (x *exporter) scanRecord(stored []byte) (children []string, err error) {
	r, st, err := decodeRunRecord(stored)
	if err != nil {
		return nil, err
	}
	for _, catalog := range []string{st.Catalog, r.Catalog} {
		if x.workflowsByCatalog[catalog] == nil {
			x.workflowsByCatalog[catalog] = map[string]bool{}
		}
		x.workflowsByCatalog[catalog][st.Workflow] = true
	}
	for _, e := range r.Events {
		switch h := e.Data; e.Type {
		case events.ChildStarted:
			children = append(children, h.Child)
		case events.Notification:
			x.notifiedChannels[h.Channel] = true
		case events.TaskFinished:
			x.findReports(h.Outputs)
		}
	}
	return children, nil
}

// findReports collects the digests in the task outputs whose names end in "report",
// and of signed provenance.
func (x *exporter) findReports(outputs map[string]any) {
	for name, v := range outputs {
		if digest, ok := v.(string); ok && (strings.HasSuffix(strings.ToLower(name), "report") || name == "provenance") && fullDigestPattern.MatchString(digest) {
			x.reports[digest] = true
		}
	}
}

// collectDefinitions reads every catalog that the runs used. Only the documents that
// can affect these runs keep their text; the rest are listed by name and digest.
func (x *exporter) collectDefinitions() error {
	for digest, names := range x.workflowsByCatalog {
		page, err := x.s.o.Definitions.Read(x.ctx, events.ReadDefinitions{Catalog: digest}, 1<<40)
		if err != nil {
			return err
		}
		cat, err := x.s.o.Definitions.ByDigest(digest)
		if err != nil {
			return err
		}
		enters := maps.Clone(names)
		for name := range names {
			if w := cat.Workflows[name]; w != nil {
				for _, child := range cat.StartedBy(w) {
					enters[child.Metadata.Name] = true
				}
			}
		}
		for i, d := range page.Documents {
			if d.Kind == workflows.KindWorkflow && !enters[d.Name] || d.Kind == workflows.KindChannel && !x.notifiedChannels[d.Name] || d.Kind == workflows.KindScenario {
				page.Documents[i].Text = ""
			}
		}
		x.e.Catalogs[digest] = page.Documents
	}
	return nil
}

// fetchReports reads the reports that are still stored.
func (x *exporter) fetchReports() error {
	left := uint64(maxExportedReportBytes)
	for _, digest := range slices.Sorted(maps.Keys(x.reports)) {
		part, err := x.s.artifacts.Part(x.ctx, digest, 0)
		var content bytes.Buffer
		if err == nil && part.Size <= left {
			err = x.s.artifacts.Get(x.ctx, digest, &content)
		}
		switch {
		case errors.Is(err, bus.ErrNoArtifact):
			x.e.Missing = append(x.e.Missing, fmt.Sprintf("the content of report %s, which was deleted before the archive was created", digest))
		case err != nil:
			return err
		case part.Size > left:
			x.e.Missing = append(x.e.Missing, fmt.Sprintf("the content of report %s, which is too large for the archive (%d bytes); fetch it with penstock artifact", digest, part.Size))
		default:
			left -= part.Size
			x.e.Reports[digest] = content.Bytes()
		}
	}
	return nil
}
