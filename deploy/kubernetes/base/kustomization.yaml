# Three replicas, one to a node, spread over zones. Do not use namePrefix or nameSuffix: the pods find one another by
# quorate-N.quorate-peers. Set the namespace and the image in an overlay of yours. Create the Secrets first, with ../secrets.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources:
  - quorate.yaml
labels:
  - pairs:
      app.kubernetes.io/part-of: quorate
