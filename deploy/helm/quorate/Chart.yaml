apiVersion: v2
name: quorate
description: A Quorate cluster, compatible with etcd, whose members join and replace themselves
type: application
# Both versions are the workspace version in Cargo.toml; compat/chart checks that.
version: 1.3.0
appVersion: "1.3.0"
kubeVersion: ">=1.27.0-0"
keywords:
  - etcd
  - key-value
