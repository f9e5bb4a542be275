// Package contract tests the NATS server that Penstock is built with. Each test
// pins one behavior that the design relies on or defends against. Run them on
// every upgrade of nats-server or nats.go:
//
//	go get github.com/nats-io/nats-server/v2@… && make contract
//
// A failure here is a finding, not a flake: understand what changed before you
// accept the new version. The package contains only tests.
//
// Authorship. In an account with JetStream, a subject does not prove who
// published a message. The right column names the tests of the shipped defenses:
//
//	T1   TestDirectGet_ForgesMessageOnOtherUsersSubject    broker.TestWorkerCannotImpersonateWorkerThroughJetStream
//	T1b  TestPubAck_IsStoredOnOtherUsersSubject            broker.TestWorkerRejectsForgedTask, broker.TestPublisherCannotForgeAnotherSourcesEvent
//	T1c  TestConsumer_ReinjectsOnlyOnOriginalSubject       broker.TestWorkerCannotImpersonateWorkerThroughJetStream
//	T2   TestSchedule_StoresOnOtherUsersSubject            TestShippedStreams_RejectSchedulesAndRollups
//	T3   TestSchedule_LetsAnyPublisherWipeStream           TestShippedStreams_RejectSchedulesAndRollups, broker.TestWorkerCannotWipeArtifacts
//	T4   TestDuplicateID_SuppressesOtherUsersMessage       broker.TestPoisonedDuplicateWindowLosesNoEvent
//	P1   TestRequestInfo_IdentifiesRequester               broker.TestRequesterIdentityCannotBeForged
//	P2   TestRequestInfo_OverwritesClientHeader            broker.TestRequesterIdentityCannotBeForged
//	     TestRequestInfo_UserCanBeForged                   (so the author is taken from the subject)
//	P3,4 TestAPI_UnreachableOnOtherUsersSubject            broker.TestCannotRequestAsAnotherPrincipal
//	     TestAccountWithoutJetStream_HasNoConfusedDeputy
//
// Conditions and batches (fences, records, the audit log, and leases):
//
//	     TestFence_RejectsFormerOwnersMessages
//	     TestFence_RejectsFormerOwnersBatch
//	T8   TestBatch_IsAtomic
//	     TestBatch_IncompleteStoresNothing
//	     TestExpectedLastSequence_EnforcesTotalOrder
//	     TestPurge_KeepsLastRecordOrResetsSubject
//	     TestDenyPurge_IsIrreversible
//	     TestKeyValue_UpdateRequiresCurrentRevision
//
// Reading and tasks:
//
//	T6   TestDoubleAck_IsNotAFence
//	     TestFetch_RedeliversUntilAcked
//	     TestFetch_DoesNotStallUnderLoad
//	     TestEphemeralConsumer_IsSequentialAndLostOnRestart
//	     TestOrderedConsumer_ResumesWithoutGap
//	     TestLastPerSubject_DeliversInOrder
//	     TestLastPerSubject_SkipsUndeliveredMessage
//	     TestRepublish_IncludesSequence
//
// Durability, and the behavior of a full or killed server:
//
//	     TestSyncAlways_SyncsBeforeAck
//	T5   TestDuplicateWindow_ForgetsAckedMessagesOnRestart
//	T7   TestLameDuckMode_NoOpWithoutListener
//	     TestLimits_RejectWithCodeAndStoreNothing
//	p4   TestKilledServer_KeepsMessagesButLosesConsumerAcks
//	p4   TestLostTail_TearsBatchAndReusesSequences
//	p7   TestFullDisk_FreezesStreamUntilRestart
//	p7   TestStoreLimit_RejectsInsteadOfFreezing
//
// Clustering:
//
//	p6   TestCluster_SurvivesStreamLeaderLoss
//	     TestCluster_AcceptsOneCommitPerFenceAtATime
//	     TestLeader_ReturnsEveryAckedMessage
//	     TestIsolatedLeader_AcceptsOneMessagePerFence
//	     TestFormerLeader_RejectsMessageThatNewLeaderStores
//
// Probe 5, the server's speed, is the floor that penstock bench measures. How the
// journal, the publisher, and the reader handle these behaviors is tested in
// their own packages.
package contract
