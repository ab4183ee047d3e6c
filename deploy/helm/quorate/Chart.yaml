apiVersion: v2
name: quorate
description: A Raft coordinator cluster that serves etcd's API
type: application
version: 0.11.0
appVersion: 0.11.0
kubeVersion: ">=1.29.0-0"
