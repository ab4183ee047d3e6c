//go:build full

package apiserver

import (
	"context"
	"strconv"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/kubernetes"
	"go.uber.org/zap"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/runtime/serializer"
	"k8s.io/apiserver/pkg/apis/example"
	examplev1 "k8s.io/apiserver/pkg/apis/example/v1"
	"k8s.io/apiserver/pkg/storage"
	"k8s.io/apiserver/pkg/storage/etcd3"
	suite "k8s.io/apiserver/pkg/storage/testing"
	"k8s.io/apiserver/pkg/storage/value"
	"k8s.io/utils/clock"

	"quorate/tests/go_clients/cluster"
)

const (
	keyPrefix   = "/pods/"
	valuePrefix = "test!"
)

// store is the API server's etcd storage, with the hooks that Kubernetes' tests require.
type store struct {
	storage.Interface
	client      *kubernetes.Client
	codec       runtime.Codec
	lists       *suite.KubernetesRecorder
	prefixer    *suite.PrefixTransformer
	transformer replaceableTransformer
	compactions int64
}

func newStore(t *testing.T, endpoints []string) *store {
	client, err := kubernetes.New(clientv3.Config{Endpoints: endpoints, Logger: zap.NewNop()})
	require.NoError(t, err)
	t.Cleanup(func() { client.Close() })

	scheme := runtime.NewScheme()
	metav1.AddToGroupVersion(scheme, metav1.SchemeGroupVersion)
	require.NoError(t, example.AddToScheme(scheme))
	require.NoError(t, examplev1.AddToScheme(scheme))
	s := &store{
		client:   client,
		codec:    serializer.NewCodecFactory(scheme).LegacyCodec(examplev1.SchemeGroupVersion),
		lists:    suite.NewKubernetesRecorder(client.Kubernetes),
		prefixer: suite.NewPrefixTransformer([]byte(valuePrefix), false),
	}
	client.Kubernetes = s.lists
	s.transformer.replace(s.prefixer)

	compactor := etcd3.NewCompactor(client.Client, 0, clock.RealClock{}, nil)
	t.Cleanup(compactor.Stop)
	leases := etcd3.NewDefaultLeaseManagerConfig()
	leases.ReuseDurationSeconds = 1
	versioner := storage.APIObjectVersioner{}
	inner, err := etcd3.New(client, compactor, s.codec,
		func() runtime.Object { return &example.Pod{} }, func() runtime.Object { return &example.PodList{} },
		suite.PodReverseKeyFunc("/pods", true), "", keyPrefix, schema.GroupResource{Resource: "pods"},
		&s.transformer, leases, etcd3.NewDefaultDecoder(s.codec, versioner), versioner)
	require.NoError(t, err)
	t.Cleanup(inner.Close)
	s.Interface = inner
	return s
}

func (s *store) UpdatePrefixTransformer(modify suite.PrefixTransformerModifier) (undo func()) {
	return s.transformer.replace(modify(suite.NewPrefixTransformer([]byte(valuePrefix), false)))
}

func (s *store) UnderlyingStorage() storage.Interface {
	return s.Interface
}

func (s *store) UpdateTransformer(modify suite.TransformerModifier) (undo func()) {
	return s.transformer.replace(modify(s.prefixer))
}

// corruptionError returns the storage's own error for an object that it cannot read, whose type is private.
func corruptionError(t *testing.T) error {
	strict := etcd3.WithCorruptObjErrorHandlingTransformer(suite.NewPrefixTransformer([]byte(valuePrefix), false))
	_, _, err := strict.TransformFromStorage(t.Context(), []byte("no prefix"), value.DefaultContext{})
	require.Error(t, err)
	return err
}

// compact returns when the storage has seen the compaction through its own watch.
func (s *store) compact(ctx context.Context, t *testing.T, resourceVersion string) {
	revision, err := strconv.ParseInt(resourceVersion, 10, 64)
	require.NoError(t, err)
	s.compactions, _, _, err = etcd3.Compact(ctx, s.client.Client, s.compactions, revision)
	require.NoError(t, err)
	require.Eventually(t, func() bool { return s.CompactRevision() == revision }, cluster.Timeout, 20*time.Millisecond)
}

func (s *store) raiseRevision(ctx context.Context, t *testing.T) int64 {
	response, err := s.client.KV.Put(ctx, "unrelated", "")
	require.NoError(t, err)
	return response.Header.Revision
}

func (s *store) checkStored(ctx context.Context, t *testing.T, key string) {
	response, err := s.client.KV.Get(ctx, key)
	require.NoError(t, err)
	require.Len(t, response.Kvs, 1)
	var pod example.Pod
	require.NoError(t, runtime.DecodeInto(s.codec, response.Kvs[0].Value[len(valuePrefix):], &pod))
	require.Empty(t, pod.ResourceVersion)
}

func (s *store) checkDecoded(t *testing.T, _, objects uint64) {
	require.Equal(t, objects, s.prefixer.GetReadsAndReset(), "objects decoded for this page")
}

func (s *store) keys(ctx context.Context) ([]string, error) {
	response, err := s.client.KV.Get(ctx, keyPrefix, clientv3.WithPrefix(), clientv3.WithKeysOnly())
	if err != nil {
		return nil, err
	}
	var keys []string
	for _, kv := range response.Kvs {
		keys = append(keys, string(kv.Key))
	}
	return keys, nil
}

// replaceableTransformer lets a test change the storage's transformer, which is a private field.
type replaceableTransformer struct {
	current atomic.Pointer[value.Transformer]
}

func (r *replaceableTransformer) replace(next value.Transformer) (undo func()) {
	previous := r.current.Swap(&next)
	return func() { r.current.Store(previous) }
}

func (r *replaceableTransformer) TransformFromStorage(ctx context.Context, data []byte, key value.Context) ([]byte, bool, error) {
	return (*r.current.Load()).TransformFromStorage(ctx, data, key)
}

func (r *replaceableTransformer) TransformToStorage(ctx context.Context, data []byte, key value.Context) ([]byte, error) {
	return (*r.current.Load()).TransformToStorage(ctx, data, key)
}
