// Package sim is a deterministic simulation of whole installations. It runs several
// engines built from the real components (cluster, partition, router, janitor, audit
// writer, and the journal with its committer and fences), plus workers, users, and
// other services, on a fake JetStream (package fakejs) in virtual time. It contains
// only tests.
//
// A seed generates a plan: user commands, and faults with their times. Every message
// between the components and the server is held and then delivered one at a time, in
// an order that the seed determines. All goroutines block between deliveries. The
// faults are lost, late, and unanswered messages; rejections, including those from
// former leaders; isolated leaders; gaps; frozen and full streams; server restarts
// that lose acknowledgments; server crashes in the middle of a batch; power cuts;
// engine crashes and handovers; engines that stall for longer than their lease;
// dropped connections; wall clock jumps; and workers that die, never report, or
// report too late.
//
// The list of invariants is checked after every step. Then the faults stop, and
// every run must end or be waiting for a user. A failure is reported with its seed
// and the shortest script that still fails.
//
// A power cut truncates every stream, and the lost sequences are reused. A partition
// that lost acknowledged data only has to stop, and only if evidence of the loss
// remains. All other partitions must keep every guarantee. Power cuts occur only in
// plans that use lazy sync.
//
// The seed determines the plan, the message order, and therefore the whole history
// (see TestSimulation_IsDeterministic). The Go runtime randomizes simultaneous
// timers, select cases, and map iteration, and can preempt a goroutine at any time.
// Three measures hide that. Only one goroutine runs at a time. Every message,
// response, and network timeout happens at its own instant. Messages that are still
// sent at the same instant are sorted before one is chosen. A seed's history can
// vary only under the race detector, which also randomizes goroutine scheduling.
//
// The simulation omits the client library and wire protocol, requests between
// engines (cluster.Peers), the API, and stalls of a whole process: a stall here
// blocks only the process's input and output. Records of finished runs are removed
// after seconds instead of days.
package sim
