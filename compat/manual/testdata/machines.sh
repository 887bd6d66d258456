# Starts the manual's members m1 to m3 without TLS, and runs a script that follows a page. The files of each machine are
# in a directory with the member's name.
#
# Arguments: the script, and seven free ports. The variables PAGE_* hold code from the page.
set -euo pipefail
script=$1 clients=(- "$2" "$3" "$4") peers=(- "$5" "$6" "$7") spare=$8 top=$PWD pids=()

# Gives the code on stdin the local addresses, and the paths of the machine $n.
localize() {
    local i edits="s#:2479#:$spare#g; s#(^|[ =])/etc/#\1$top/m$n/etc/#g"
    for i in 1 2 3; do
        edits+="; s#10.0.0.$i:2379#127.0.0.1:${clients[i]}#g; s#10.0.0.$i:2380#127.0.0.1:${peers[i]}#g"
        edits+="; s#=10.0.0.$i( |$)#=127.0.0.1:${clients[i]}:${peers[i]}\1#"
    done
    sed -E "$edits"
}
follow() { eval "$(localize <<<"$1")"; }
# Turns the example of m1 into that of the machine $n.
adapt() { sed "/ETCD_INITIAL_CLUSTER=/! s/10.0.0.1/10.0.0.$n/g" <<<"$1"; }
add_settings() { adapt "$1" | localize >>"m$n/settings"; }
rsync() { local to=${!#}; cp "${@:1:$#-1}" "${to/:/}"; }

# Stands in for systemd on the machine $n. A start ends when the member serves clients.
systemctl() {
    if [ "$1" != start ]; then
        kill "${pids[n]}"
        wait "${pids[n]}" || true
        unset "pids[n]"
    fi
    if [ "$1" != stop ]; then
        : >"m$n/log"
        (set -a; . "m$n/settings"; exec quorate >>"m$n/log" 2>&1) &
        pids[n]=$!
        [ -n "${is_founding-}" ] || await_ready
    fi
}
await_ready() {
    until grep -q 'ready to serve client requests' "m$n/log"; do
        kill -0 "${pids[n]}"
        sleep 0.05
    done
}

# at N COMMAND... sends a command of ctl to one member, with the scheme $scheme.
at() { ETCDCTL_ENDPOINTS=$scheme://127.0.0.1:${clients[$1]} quorate ctl "${@:2}"; }
fails() { if "$@"; then echo "this has succeeded: $*" >&2; exit 1; fi; }

# Every running member must accept a write at the first attempt.
expect_service() {
    local i
    for i in "${!pids[@]}"; do at "$i" put key "value-$i"; done
}

# Turns authentication on, with a password that the rest of the script does not use.
lose_password() {
    at 1 user add root:lost-and-forgotten
    at 1 auth enable
}

# Only the new password works, on all members, and the data is still there.
expect_new_password() {
    local i
    for i in 1 2 3; do [ "$(at "$i" --user root:a-new-long-password get key --print-value-only)" = value-3 ]; done
    fails at 1 --user root:lost-and-forgotten get key
}

trap '[ $? = 0 ] || tail -n 20 m?/log >&2; kill -9 "${pids[@]}"; wait' EXIT

export ETCDCTL_COMMAND_TIMEOUT=60s ETCDCTL_DIAL_TIMEOUT=60s
UNIT=quorate scheme=http
for n in 1 2 3; do
    mkdir -p "m$n/etc/quorate"
    add_settings "ETCD_NAME=m$n ETCD_DATA_DIR=m$n/data ETCD_AUTO_JOIN=true
        ETCD_BCRYPT_COST=4 ETCD_UNSAFE_NO_FSYNC=true ETCD_ELECTION_TIMEOUT=2000
        ETCD_LISTEN_CLIENT_URLS=http://10.0.0.1:2379 ETCD_ADVERTISE_CLIENT_URLS=http://10.0.0.1:2379
        ETCD_LISTEN_PEER_URLS=http://10.0.0.1:2380 ETCD_INITIAL_ADVERTISE_PEER_URLS=http://10.0.0.1:2380
        ETCD_INITIAL_CLUSTER=m1=http://10.0.0.1:2380,m2=http://10.0.0.2:2380,m3=http://10.0.0.3:2380"
    is_founding=1 systemctl start
done
for n in 1 2 3; do await_ready; done
expect_service
. "$script"
