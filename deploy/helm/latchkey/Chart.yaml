apiVersion: v2
name: latchkey
description: A replicated lock and coordination store with etcd's v3 API
type: application
version: 1.3.0
appVersion: "1.3.0"
kubeVersion: ">=1.25.0-0"
