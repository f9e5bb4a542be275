package integration_test

import (
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// testsByGuarantee lists, by package, the tests that cover each guarantee in
// docs/internals/reliability.md.
var testsByGuarantee = map[string]map[string]string{
	"I1": {
		"integration": "TestKilledAtRandomMoments TestServerKilledAtEveryStep",
		"engine/run":  "TestSimulation_RandomHistories",
	},
	"I2": {
		"engine/internal/testing/sim":      "TestSimulation_KeepsInvariantsUnderFaults",
		"engine/internal/testing/fakejs":   "TestJournal_DoesNotResendAfterSplitBrainRejection",
		"engine/internal/testing/contract": "TestFormerLeader_RejectsMessageThatNewLeaderStores",
		"engine/internal/partition":        "TestRecordRejectedUnderCurrentFenceIsLookedUp",
		"integration":                      "TestKilledAtRandomMoments TestCluster_SurvivesFaultsWithoutDataLoss TestEngineFailover_UnderLoad",
		"engine/run":                       "TestSimulation_RandomHistories TestVerify_DetectsMissingOrReorderedRecords",
	},
	"I3": {
		"engine/run": "TestTheReferenceAgrees TestVerify_ValidRecords TestTranscripts",
	},
	"I4": {
		"integration": "TestKilledAtRandomMoments TestWorkerKilledAtEveryStep",
	},
	"I5": {
		"integration": "TestWorkerKilledAtEveryStep",
		"engine/run":  "TestSimulation_RandomHistories",
		"workers":     "TestStartThatIsNotGrantedRunsNothing",
	},
	"I6": {
		"engine/run":                "TestSimulation_RandomHistories",
		"engine/internal/partition": "TestEnvironmentLockSurvivesRestart",
	},
	"I7": {
		"integration":            "TestKilledAtRandomMoments TestFullDisk_RejectsWritesAndRecovers",
		"engine/internal/broker": "TestPoisonedDuplicateWindowLosesNoEvent",
	},
	"I8": {
		"engine/internal/broker":           "TestCannotRequestAsAnotherPrincipal TestRequesterIdentityCannotBeForged TestPermissionMatrix",
		"engine/internal/testing/contract": "TestDirectGet_ForgesMessageOnOtherUsersSubject",
	},
	"I9": {
		"engine/run":   "TestSimulation_RandomHistories",
		"cmd/penstock": "TestApprove_BindsToShownContent",
	},
	"I10": {
		"engine/run": "TestUnfilledSeats_MatchesBruteForce TestTheReferenceAgrees",
	},
	"I11": {
		"engine/run": "TestSimulation_RandomHistories TestTheReferenceAgrees",
	},
	"I12": {
		"engine/internal/testing/sim": "TestSimulation_KeepsInvariantsUnderFaults",
		"engine/internal/partition":   "TestDeadlineFiresAfterRestart TestClock_StepHoldsTimersUntilCorrected TestDeadlines_DoNotFireWhileHeld TestClock_HoldsTimersForOneMinuteAfterSuspend",
		"engine/run":                  "TestSimulation_RandomHistories",
	},
	"I13": {
		"engine/run":  "TestSimulation_RandomHistories",
		"integration": "TestKilledAtRandomMoments",
	},
	"I14": {
		"engine/internal/testing/contract": "TestFence_RejectsFormerOwnersMessages TestFence_RejectsFormerOwnersBatch",
		"engine/internal/partition":        "TestTakeoverFencesOldOwner TestHandoverUnderLoadLosesAndDuplicatesNothing",
		"integration":                      "TestCluster_SurvivesFaultsWithoutDataLoss",
		"engine/internal/cluster":          "TestExpiredLeaseServesNothing TestLeaseExpiryMidRequestReturnsOnlyRecordedResults",
	},
	"I15": {
		"engine/internal/audit":            "TestEveryRecordIsInTheAuditLogOnce TestFailingOrConcurrentWritersStoreEverythingOnce TestLostAuditTailIsStoredAgain",
		"engine/internal/testing/contract": "TestExpectedLastSequence_EnforcesTotalOrder TestDenyPurge_IsIrreversible",
	},
	"I16": {
		"engine/internal/testing/sim":      "TestSimulation_KeepsInvariantsUnderFaults",
		"engine/internal/audit/janitor":    "TestUnauditedRecordsAreNeverRemoved TestOlderRecordsStayWhenTheLastOneIsLost",
		"engine/internal/audit":            "TestHistoryIncludesCompactedRecords",
		"engine/internal/testing/contract": "TestPurge_KeepsLastRecordOrResetsSubject",
	},
	"I17": {
		"engine/internal/cluster": "TestDeadEngineIsReplaced",
		"integration":             "TestCluster_SurvivesFaultsWithoutDataLoss",
	},
	"I18": {
		"integration": "TestKilledAtRandomMoments TestCluster_SurvivesFaultsWithoutDataLoss TestEngineFailover_UnderLoad",
		"engine/run":  "TestSimulation_RandomHistories TestCancel_EndsRunsInAnySimulatedState TestCancel_EndsRunAtEveryTranscriptLine",
	},
	"I19": {
		"engine/internal/testing/sim":      "TestLostTail_StopsOnlyAffectedPartitions",
		"engine/internal/partition":        "TestRunningOwnerDetectsLostTail TestLostTailStopsOnlyItsPartition TestReusedSequenceStopsPartition TestTake_InvalidRecordStopsPartition TestStoppedPartitionIsReportedAndOthersContinue",
		"engine/internal/intake":           "TestStoppedPartitionIsRetriedWithoutBlockingOthers",
		"engine/internal/audit":            "TestLostTailIsDetectedAndRecorded TestLost_ReportsLossUntilConfirmed TestRecordedLossBreaksPartitionUntilEpoch TestWatch_StopsPartitionWithChangedRecords",
		"engine/internal/testing/contract": "TestLostTail_TearsBatchAndReusesSequences",
		"integration":                      "TestCorruptFiles_StopOnlyAffectedPartitions TestLostTailWithLazySync_StopsAffectedPartitions",
	},
	"I20": {
		"engine/internal/index":     "TestMemoryPerRun",
		"engine/internal/partition": "TestDeadlines_MemoryPerEntry TestLongHistoryDoesNotBlockOtherRuns TestOversizedCommandIsRejectedAndRunContinues TestCorePanicFailsOnlyThatCommand",
		"engine/internal/service":   "TestRecordsPage_SplitsBySize",
	},
	"I21": {
		"integration":               "TestWaitingRuns_SurviveRestartAndDefinitionChange",
		"engine/internal/partition": "TestChildRunUsesParentDefinitions",
	},
	"I22": {
		"engine/internal/partition": "TestTasksAreSignedAndEventIDsAreStable TestUnpublishedRecordsArePublishedAfterRestart",
	},
	"I23": {
		"engine/internal/partition": "TestNewerRecordFormatStopsOnlyItsPartition",
		"engine/record":             "TestDecode_UnknownFormat",
		"engine":                    "TestOlderEngine_StopsAtNewerRecords TestRun_NewerDataDirectory TestNewerExternalStore_Rejected TestRun_WaitsForEnginesOfOlderFormat",
		"engine/internal/audit":     "TestNewerRecordFormatIsStoredWithoutBreak",
		"engine/internal/cluster":   "TestSingletonsPreferNewestRecordFormat",
	},
	"I24": {
		"integration":                      "TestFullDisk_RejectsWritesAndRecovers TestFullStore_RejectsWritesUntilLimitIsRaised",
		"engine/internal/testing/contract": "TestLimits_RejectWithCodeAndStoreNothing",
	},
	"I25": {
		"engine/internal/backup": "TestBackupUnderLoadRestoresConsistentAndStopped TestDamagedBackupIsRejectedBeforeRestore",
		"cmd/penstock":           "TestScripts",
	},
}

var (
	guaranteePattern = regexp.MustCompile(`(?m)^\| (I\d+) \|`)
	testFuncPattern  = regexp.MustCompile(`(?m)^func (Test\w+)\(`)
)

// The test compares testsByGuarantee with docs/internals/reliability.md and with the code.
func TestGuarantees_AreCoveredByExistingTests(t *testing.T) {
	page, err := os.ReadFile(filepath.Join(repoRoot(t), "docs", "internals", "reliability.md"))
	requireNoError(t, err)
	onPage := guaranteePattern.FindAllStringSubmatch(string(page), -1)
	if len(onPage) != len(testsByGuarantee) {
		t.Errorf("the page has %d promises, the table %d", len(onPage), len(testsByGuarantee))
	}
	for _, m := range onPage {
		if len(testsByGuarantee[m[1]]) == 0 {
			t.Errorf("no test holds %s", m[1])
		}
	}
	known := map[string][]string{}
	for promise, packages := range testsByGuarantee {
		for pkg, names := range packages {
			if known[pkg] == nil {
				known[pkg] = listTestNames(t, pkg)
			}
			for _, name := range strings.Fields(names) {
				if !slices.Contains(known[pkg], name) {
					t.Errorf("%s: there is no %s in %s", promise, name, pkg)
				}
			}
		}
	}
}

func listTestNames(t *testing.T, pkg string) (names []string) {
	t.Helper()
	files, err := filepath.Glob(filepath.Join(repoRoot(t), filepath.FromSlash(pkg), "*_test.go"))
	requireNoError(t, err)
	for _, file := range files {
		p, err := os.ReadFile(file)
		requireNoError(t, err)
		for _, m := range testFuncPattern.FindAllStringSubmatch(string(p), -1) {
			names = append(names, m[1])
		}
	}
	return names
}
