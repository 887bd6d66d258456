apiVersion: v2
name: etcd
description: Runs real etcd with the names, labels, paths and user of Bitnami's chart, for the takeover tests
version: 1.0.0
