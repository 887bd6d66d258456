#!/bin/bash
# Run with etcd 2.3.8 (github.com/coreos/etcd, built in GOPATH mode) as `etcd`.
# Creates an etcd 2.3 data directory with keys in a snapshot, and more keys in the WAL after it.
set -e
rm -rf member.etcd
client=http://127.0.0.1:32379
peer=http://127.0.0.1:32380
etcd --name m1 --data-dir member.etcd --snapshot-count 40 \
    --listen-client-urls $client --advertise-client-urls $client --listen-peer-urls $peer \
    --initial-advertise-peer-urls $peer --initial-cluster m1=$peer 2>log &
sleep 3
keys=$client/v2/keys
for i in $(seq 1 50); do curl -s -XPUT $keys/a/k$i -d value=v$i; done
curl -s -XPUT $keys/_hidden/k -d value=v
curl -s -XPUT $keys/a/k1 -d value=changed
curl -s -XPUT $keys/end -d dir=true -d ttl=3000000000
curl -s -XPUT $keys/end/k -d value=%ff
curl -s -XDELETE $keys/a/k2
curl -s -XPUT $client/v2/auth/users/root -H 'Content-Type: application/json' \
    -d '{"user":"root","password":"pw"}'
curl -s "$keys/?recursive=true&sorted=true" | sed 's/"ttl":[0-9]*,//g' > keys.json
kill $!
wait || true
tar czf etcd-2.3.tar.gz keys.json member.etcd
