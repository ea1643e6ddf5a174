#!/usr/bin/env bash
# Writes etcd.db, the snapshot of an etcd with all kinds of content.
#   ETCD=path/to/etcd ETCDCTL=path/to/etcdctl ./make.sh
set -euo pipefail
cd "$(dirname "$0")"
export ETCDCTL_ENDPOINTS=127.0.0.1:23479
data=$(mktemp -d)
peer=http://127.0.0.1:23480
"${ETCD:-etcd}" --data-dir "$data" --listen-client-urls http://$ETCDCTL_ENDPOINTS \
  --advertise-client-urls http://$ETCDCTL_ENDPOINTS --listen-peer-urls $peer \
  --initial-advertise-peer-urls $peer --initial-cluster default=$peer 2>/dev/null &
trap 'kill $!; rm -r "$data"' EXIT
etcdctl() { "${ETCDCTL:-etcdctl}" "$@" >/dev/null 2>&1; }
until etcdctl get x; do sleep 0.2; done

for number in $(seq 99); do etcdctl put "key/$((number % 60))" "value $number"; done # 2 to 100
etcdctl put gone 1                                                                   # 101
etcdctl put back 1                                                                   # 102
etcdctl del back                                                                     # 103
etcdctl del gone                                                                     # 104
etcdctl compact 104
etcdctl put back 2                                                                   # 105
etcdctl put back 3                                                                   # 106
etcdctl del --range key/1 key/2                                                      # 107
printf '\nput first 1\nput second 2\n\n\n' | etcdctl txn                                # 108
etcdctl put $'binary\x01\xff' $'\x01\xfe'                                            # 109
id=$("${ETCDCTL:-etcdctl}" lease grant 600 | cut -d ' ' -f 2)
etcdctl put leased 1 --lease "$id"                                                   # 110
head -c 9000 /dev/zero | tr '\0' x | etcdctl put long                                # 111
etcdctl role add reader
etcdctl role grant-permission reader read key/ --prefix
etcdctl user add alice:secret
etcdctl user grant-role alice reader
etcdctl user add root:root
etcdctl user grant-role root root
etcdctl auth enable
"${ETCDCTL:-etcdctl}" --user root:root endpoint hashkv # The tests expect this hash.
etcdctl --user root:root snapshot save etcd.db
