# Three replicas for a Milvus: as the base, with compaction and more memory. For five replicas or a single zone, list `milvus.yaml` under the
# patches of an overlay over those. See docs/etcd/milvus.md.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources:
  - ../../base
patches:
  - path: milvus.yaml
