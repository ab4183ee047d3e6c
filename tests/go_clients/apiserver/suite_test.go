//go:build full

// Package apiserver runs the storage tests that k8s.io/apiserver exports.
package apiserver

import (
	"context"
	"io"
	"os"
	"testing"

	"github.com/stretchr/testify/require"
	"google.golang.org/grpc/grpclog"
	"k8s.io/apiserver/pkg/features"
	"k8s.io/apiserver/pkg/storage"
	suite "k8s.io/apiserver/pkg/storage/testing"
	"k8s.io/apiserver/pkg/util/feature"
	gates "k8s.io/component-base/featuregate/testing"

	"quorate/tests/go_clients/cluster"
)

// gRPC would warn about every client that closes.
func init() { grpclog.SetLoggerV2(grpclog.NewLoggerV2(io.Discard, io.Discard, os.Stderr)) }

func TestDirect(t *testing.T) { runAll(t, cluster.Quorate) }
func TestProxy(t *testing.T)  { runAll(t, cluster.Proxy) }
func TestEtcd(t *testing.T)   { runAll(t, cluster.Etcd) }

// Each test expects a store without history. They run one at a time, because some change global feature gates.
func runAll(t *testing.T, start func(*testing.T) *cluster.Cluster) {
	for _, test := range tests {
		t.Run(test.name, func(t *testing.T) { test.run(t, newStore(t, start(t).Endpoints)) })
	}
}

// plain adapts a test that takes only the store, as one of the interfaces that it implements.
func plain[S storage.Interface](run func(context.Context, *testing.T, S)) func(*testing.T, *store) {
	return func(t *testing.T, s *store) { run(t.Context(), t, any(s).(S)) }
}

// The boolean arguments are Kubernetes' own for a storage without a watch cache. Only that cache passes
// RunTestOptionalWatchBookmarksWithCorrectResourceVersion, which is left out. So are six tests of the API server's own
// handling of objects and keys that it cannot decode.
var tests = []struct {
	name string
	run  func(*testing.T, *store)
}{
	{"CreateWithTTL", plain(suite.RunTestCreateWithTTL)},
	{"CreateWithKeyExist", plain(suite.RunTestCreateWithKeyExist)},
	{"UnconditionalDelete", plain(suite.RunTestUnconditionalDelete)},
	{"ConditionalDelete", plain(suite.RunTestConditionalDelete)},
	{"DeleteWithSuggestion", plain(suite.RunTestDeleteWithSuggestion)},
	{"DeleteWithSuggestionAndConflict", plain(suite.RunTestDeleteWithSuggestionAndConflict)},
	{"DeleteWithConflict", plain(suite.RunTestDeleteWithConflict)},
	{"DeleteWithSuggestionOfDeletedObject", plain(suite.RunTestDeleteWithSuggestionOfDeletedObject)},
	{"ValidateDeletionWithSuggestion", plain(suite.RunTestValidateDeletionWithSuggestion)},
	{"ValidateDeletionWithOnlySuggestionValid", plain(suite.RunTestValidateDeletionWithOnlySuggestionValid)},
	{"PreconditionalDeleteWithSuggestion", plain(suite.RunTestPreconditionalDeleteWithSuggestion)},
	{"PreconditionalDeleteWithOnlySuggestionPass", plain(suite.RunTestPreconditionalDeleteWithOnlySuggestionPass)},
	{"GetListRecursivePrefix", plain(suite.RunTestGetListRecursivePrefix)},
	{"ListResourceVersionMatch", plain(suite.RunTestListResourceVersionMatch)},
	{"GuaranteedUpdateWithTTL", plain(suite.RunTestGuaranteedUpdateWithTTL)},
	{"GuaranteedUpdateChecksStoredData", plain(suite.RunTestGuaranteedUpdateChecksStoredData)},
	{"GuaranteedUpdateWithConflict", plain(suite.RunTestGuaranteedUpdateWithConflict)},
	{"GuaranteedUpdateWithSuggestionAndConflict", plain(suite.RunTestGuaranteedUpdateWithSuggestionAndConflict)},
	{"TransformationFailure", plain(suite.RunTestTransformationFailure)},
	{"ListPaging", plain(suite.RunTestListPaging)},
	{"NamespaceScopedList", plain(suite.RunTestNamespaceScopedList)},
	{"KeySchema", plain(suite.RunTestKeySchema)},
	{"Watch", plain(suite.RunTestWatch)},
	{"DeleteTriggerWatch", plain(suite.RunTestDeleteTriggerWatch)},
	{"WatchFromNonZero", plain(suite.RunTestWatchFromNonZero)},
	{"DelayedWatchDelivery", plain(suite.RunTestDelayedWatchDelivery)},
	{"WatchError", plain(suite.RunTestWatchError)},
	{"WatchContextCancel", plain(suite.RunTestWatchContextCancel)},
	{"WatcherTimeout", plain(suite.RunTestWatcherTimeout)},
	{"WatchInitializationSignal", plain(suite.RunTestWatchInitializationSignal)},
	{"ClusterScopedWatch", plain(suite.RunTestClusterScopedWatch)},
	{"NamespaceScopedWatch", plain(suite.RunTestNamespaceScopedWatch)},
	{"SendInitialEventsBackwardCompatibility", plain(suite.RunSendInitialEventsBackwardCompatibility)},
	{"WatchSemantics", plain(suite.RunWatchSemantics)},
	{"WatchSemanticInitialEventsExtended", plain(suite.RunWatchSemanticInitialEventsExtended)},
	{"WatchListMatchSingle", plain(suite.RunWatchListMatchSingle)},
	{"WatchErrorIsBlockingFurtherEvents", plain(suite.RunWatchErrorIsBlockingFurtherEvents)},
	{"Create", func(t *testing.T, s *store) {
		suite.RunTestCreate(t.Context(), t, s, s.checkStored)
	}},
	{"Get", func(t *testing.T, s *store) {
		suite.RunTestGet(t.Context(), t, s, s.raiseRevision)
	}},
	{"OptimisticConcurrency", func(t *testing.T, s *store) {
		suite.RunTestOptimisticConcurrency(t.Context(), t, s, false, s.lists)
	}},
	{"DeleteOnce", func(t *testing.T, s *store) {
		suite.RunTestDeleteOnce(t.Context(), t, s, "", s.codec)
	}},
	{"UpdateOnce", func(t *testing.T, s *store) {
		suite.RunTestUpdateOnce(t.Context(), t, s, "", s.codec)
	}},
	{"WatchDeleteEventObjectHaveLatestRV", func(t *testing.T, s *store) {
		suite.RunTestWatchDeleteEventObjectHaveLatestRV(t.Context(), t, s, true, false, nil)
	}},
	{"WatchMultiKeyTransaction", func(t *testing.T, s *store) {
		suite.RunTestWatchMultiKeyTransaction(t.Context(), t, s, s.client.Client)
	}},
	{"WatchResync", func(t *testing.T, s *store) {
		suite.RunTestWatchResync(t.Context(), t, s, false, false, s.compact, nil, nil)
	}},
	{"List", func(t *testing.T, s *store) {
		suite.RunTestList(t.Context(), t, s, s.compact, false, s.lists)
	}},
	{"ConsistentList", func(t *testing.T, s *store) {
		suite.RunTestConsistentList(t.Context(), t, s, s.raiseRevision, false, true, false)
	}},
	{"GetListNonRecursive", func(t *testing.T, s *store) {
		suite.RunTestGetListNonRecursive(t.Context(), t, s.raiseRevision, s)
	}},
	{"ListContinuation", func(t *testing.T, s *store) {
		suite.RunTestListContinuation(t.Context(), t, s, s.checkDecoded)
	}},
	{"ListPaginationRareObject", func(t *testing.T, s *store) {
		suite.RunTestListPaginationRareObject(t.Context(), t, s, s.checkDecoded)
	}},
	{"ListContinuationWithFilter", func(t *testing.T, s *store) {
		suite.RunTestListContinuationWithFilter(t.Context(), t, s, s.checkDecoded)
	}},
	{"ListInconsistentContinuation", func(t *testing.T, s *store) {
		suite.RunTestListInconsistentContinuation(t.Context(), t, s, s.compact)
	}},
	{"GuaranteedUpdate", func(t *testing.T, s *store) {
		suite.RunTestGuaranteedUpdate(t.Context(), t, s, s.checkStored)
	}},
	{"Stats", func(t *testing.T, s *store) {
		suite.RunTestStats(t.Context(), t, s, s.codec, s.prefixer, false)
	}},
	{"StatsWithSizes", func(t *testing.T, s *store) {
		require.NoError(t, s.EnableResourceSizeEstimation(s.keys))
		suite.RunTestStats(t.Context(), t, s, s.codec, s.prefixer, true)
	}},
	{"CompactRevision", func(t *testing.T, s *store) {
		suite.RunTestCompactRevision(t.Context(), t, s, s.raiseRevision, s.compact)
	}},
	{"WatchFromZero", func(t *testing.T, s *store) {
		suite.RunTestWatchFromZero(t.Context(), t, s, s.compact)
	}},
	{"WatchWithUnsafeDelete", func(t *testing.T, s *store) {
		gates.SetFeatureGateDuringTest(t, feature.DefaultFeatureGate, features.AllowUnsafeMalformedObjectDeletion, true)
		suite.RunTestWatchWithUnsafeDelete(t.Context(), t, s, corruptionError(t))
	}},
	{"ProgressNotify", func(t *testing.T, s *store) {
		suite.RunOptionalTestProgressNotify(t.Context(), t, s, s.raiseRevision)
	}},
	{"WatchDispatchBookmarkEvents", func(t *testing.T, s *store) {
		suite.RunTestWatchDispatchBookmarkEvents(t.Context(), t, s, false)
	}},
}
