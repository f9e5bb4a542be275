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
// docs/reliability.md.
var testsByGuarantee = map[string]map[string]string{
	"I1": {
		"integration": "TestKilledAtRandomMoments TestServerKilledAtEveryStepLosesNothing",
		"engine/run":  "TestWhateverHappens",
	},
	"I2": {
		"engine/internal/testing/sim":      "TestWhateverBefallsItTheInstallationKeepsItsPromises",
		"engine/internal/testing/fakejs":   "TestWhatOneServerRefusesAndAnotherStoresIsSentOnce",
		"engine/internal/testing/contract": "TestFormerLeaderRefusesWhatTheNewOneStores",
		"engine/internal/partition":        "TestRecordRejectedUnderCurrentFenceIsLookedUp",
		"integration":                      "TestKilledAtRandomMoments TestClusterLosesNothingAndIsTakenOver TestEnginesGoOnForEachOtherWhileRunsAreDriven",
		"engine/run":                       "TestWhateverHappens TestAMissingOrMovedRecordIsFound",
	},
	"I3": {
		"engine/run": "TestTheReferenceAgrees TestRecordsVerify TestTranscripts",
	},
	"I4": {
		"integration": "TestKilledAtRandomMoments TestWorkerKilledAtEveryStep",
	},
	"I5": {
		"integration": "TestWorkerKilledAtEveryStep",
		"engine/run":  "TestWhateverHappens",
		"workers":     "TestStartThatIsNotGrantedRunsNothing",
	},
	"I6": {
		"engine/run":                "TestWhateverHappens",
		"engine/internal/partition": "TestEnvironmentLockSurvivesRestart",
	},
	"I7": {
		"integration":            "TestKilledAtRandomMoments TestFullDiskRefusesWritesAndRecovers",
		"engine/internal/broker": "TestPoisonedDuplicateWindowLosesNoEvent",
	},
	"I8": {
		"engine/internal/broker":           "TestCannotRequestAsAnotherPrincipal TestRequesterIdentityCannotBeForged TestPermissionMatrix",
		"engine/internal/testing/contract": "TestDirectGetStoresAForgedMessageOnAnothersSubject",
	},
	"I9": {
		"engine/run":   "TestWhateverHappens",
		"cmd/penstock": "TestApprovalIsBoundToWhatIsShown",
	},
	"I10": {
		"engine/run": "TestAsManySeatsAreFilledAsCanBe TestTheReferenceAgrees",
	},
	"I11": {
		"engine/run": "TestWhateverHappens TestTheReferenceAgrees",
	},
	"I12": {
		"engine/internal/testing/sim": "TestWhateverBefallsItTheInstallationKeepsItsPromises",
		"engine/internal/partition":   "TestDeadlineFiresAfterRestart TestClock_StepHoldsTimersUntilCorrected TestDeadlines_DoNotFireWhileHeld TestAfterASuspendTimersWaitAMinute",
		"engine/run":                  "TestWhateverHappens",
	},
	"I13": {
		"engine/run":  "TestWhateverHappens",
		"integration": "TestKilledAtRandomMoments",
	},
	"I14": {
		"engine/internal/testing/contract": "TestFenceRefusesEverySingleOfAFormerOwner TestFenceRefusesTheWholeBatchOfAFormerOwner",
		"engine/internal/partition":        "TestTakeoverFencesOldOwner TestPartitionsAreHandedOverUnderLoadAndNothingIsLostOrDoubled",
		"integration":                      "TestClusterLosesNothingAndIsTakenOver",
		"engine/internal/cluster":          "TestExpiredLeaseServesNothing TestLeaseExpiryMidRequestReturnsOnlyRecordedResults",
	},
	"I15": {
		"engine/internal/audit":            "TestEveryRecordIsInTheAuditLogOnce TestFailingOrConcurrentWritersStoreEverythingOnce TestLostAuditTailIsStoredAgain",
		"engine/internal/testing/contract": "TestExpectedLastSequenceMakesATotalOrder TestDenyPurgeCannotBeTakenBack",
	},
	"I16": {
		"engine/internal/testing/sim":      "TestWhateverBefallsItTheInstallationKeepsItsPromises",
		"engine/internal/audit/janitor":    "TestNothingIsRemovedThatIsNotInTheAuditLog TestOlderRecordsStayWhenTheLastOneIsLost",
		"engine/internal/audit":            "TestHistoryIncludesCompactedRecords",
		"engine/internal/testing/contract": "TestPurgeKeepsTheLastRecordAndForgetsAWholeSubject",
	},
	"I17": {
		"engine/internal/cluster": "TestAnEngineThatDiesIsReplaced",
		"integration":             "TestClusterLosesNothingAndIsTakenOver",
	},
	"I18": {
		"integration": "TestKilledAtRandomMoments TestClusterLosesNothingAndIsTakenOver TestEnginesGoOnForEachOtherWhileRunsAreDriven",
		"engine/run":  "TestWhateverHappens TestACancelEndsWhateverItFinds TestACancelEndsWhateverATranscriptShows",
	},
	"I19": {
		"engine/internal/testing/sim":      "TestALostTailStopsItsPartitionsAndNoOthers",
		"engine/internal/partition":        "TestRunningOwnerDetectsLostTail TestLostTailStopsOnlyItsPartition TestReusedSequenceStopsPartition TestTake_InvalidRecordStopsPartition TestStoppedPartitionIsReportedAndOthersContinue",
		"engine/internal/intake":           "TestStoppedPartitionIsRetriedWithoutBlockingOthers",
		"engine/internal/audit":            "TestLostTailIsDetectedAndRecorded TestALossIsKnownUntilItIsConfirmed TestRecordedLossBreaksPartitionUntilEpoch TestWatch_StopsPartitionWithChangedRecords",
		"engine/internal/testing/contract": "TestLostTailTearsABatchAndReusesItsSequences",
		"integration":                      "TestDamagedFilesStopWhatTheyTouchAndNothingElse TestATailThatIsLostWithLazySyncStopsWhatItTouches",
	},
	"I20": {
		"engine/internal/index":     "TestMemoryPerRun",
		"engine/internal/partition": "TestADeadlineTakesLittleMemory TestLongHistoryDoesNotBlockOtherRuns TestOversizedCommandIsRejectedAndRunContinues TestCorePanicFailsOnlyThatCommand",
		"engine/internal/service":   "TestALongRecordComesInPages",
	},
	"I21": {
		"integration":               "TestWaitingRunsOutliveTheServerAndNewDefinitions",
		"engine/internal/partition": "TestAChildRunHasTheDefinitionsOfItsParent",
	},
	"I22": {
		"engine/internal/partition": "TestTasksAreSignedAndEventIDsAreStable TestUnpublishedRecordsArePublishedAfterRestart",
	},
	"I23": {
		"engine/internal/partition": "TestNewerRecordFormatStopsOnlyItsPartition",
		"engine/record":             "TestAnUnknownFormStopsTheReader",
		"engine":                    "TestAnOlderEngineStopsAtRecordsOfANewerOneAndPassesNoneOver TestRun_NewerDataDirectory TestNewerExternalStore_Rejected TestRun_WaitsForEnginesOfOlderFormat",
		"engine/internal/audit":     "TestNewerRecordFormatIsStoredWithoutBreak",
		"engine/internal/cluster":   "TestSingletonsPreferNewestRecordFormat",
	},
	"I24": {
		"integration":                      "TestFullDiskRefusesWritesAndRecovers TestFullStoreRefusesWritesUntilItIsLarger",
		"engine/internal/testing/contract": "TestLimitsRefuseWithACodeAndStoreNothing",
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

// The test compares testsByGuarantee with docs/reliability.md and with the code.
func TestGuarantees_AreCoveredByExistingTests(t *testing.T) {
	page, err := os.ReadFile(filepath.Join(repoRoot(t), "docs", "reliability.md"))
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
