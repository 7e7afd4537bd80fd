//go:build integration

package cases

import (
	"testing"

	"github.com/latchkey-db/latchkey/e2e/harness"
)

// What passes with one shard passes with four.
func TestCasesOnFourShards(t *testing.T) {
	harness.RunOnFourShards(t, "cases", 2, []string{
		"TestAttachmentsOverRestarts",
		"TestBadTokenKeepsTheConnection",
		"TestCampaignAfterDeletedKey",
		"TestCaughtUpWatchSurvivesCompaction",
		"TestChangingUsersBreaksNoRequests",
		"TestClosedWatchersFreeEverything",
		"TestCompactions",
		"TestCompareAfterDelete",
		"TestCompareMissingKeys",
		"TestConcurrentWritersAreOrdered",
		"TestCreatedComesFirst",
		"TestDeadWaiterHandsNothingOn",
		"TestDeleteAndCreateAtOneRevision",
		"TestElectionNameIsPrefixOfKeys",
		"TestFragmentedAnswers",
		"TestGatewayBadTokenKeepsTheConnection",
		"TestGivingUpByHTTP",
		"TestGivingUpWhileWaiting",
		"TestHandOverUnderLoad",
		"TestIdleWatchersAndReconnectStorm",
		"TestLeaseIDs",
		"TestLeaseWithManyKeys",
		"TestLeasesAreNotAppliedTwice",
		"TestLeasesOfOtherUsers",
		"TestLimitMoreCount",
		"TestLimitOneOfHugePrefix",
		"TestLockByHTTPOutlivesItsConnection",
		"TestLockCallIsNotTheLock",
		"TestObserversSeeCandidatesInOrder",
		"TestPaging",
		"TestPrevKVOfSlowWatchAfterCompaction",
		"TestProgressOfSilentWatch",
		"TestPutIntoDeletedRange",
		"TestQuotaReached",
		"TestRangePermissions",
		"TestRecipes",
		"TestRenewalRacesWithExpiry",
		"TestResignLate",
		"TestRevisionContract",
		"TestRevisionsNeverGoBack",
		"TestSessionLocksTwice",
		"TestSizeLimits",
		"TestSizeLimitsByJSON",
		"TestSlowWatchersAreToldOfCompaction",
		"TestSortedRanges",
		"TestTimeToLiveByHTTP",
		"TestTokensOnlyGrow",
		"TestTokensOverRestarts",
		"TestVersionAndHealth",
		"TestWaiterByHTTPHearsOfItsLostSession",
		"TestWaiterHearsOfItsLostSession",
		"TestWatchFromDeleteAtCompaction",
		"TestWatchIsCheckedOnTheRawRange",
		"TestWatchOddRanges",
		"TestWatchResumesOverCrashes",
		"TestWatchStarts",
		"TestWipedStoreIsAnotherCluster",
		"TestZeroBytesAndEmptyKeys",
	})
}
