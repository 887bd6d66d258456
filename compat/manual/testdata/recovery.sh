# Follows docs/tasks/recovery.md on one installation, whose /etc and /var are below the working directory.
#
# Arguments: the unit file, its packaged settings file, and a free client and peer port.
# The variables PAGE_* hold code from the page.
set -euo pipefail
unit=$1 settings=$2 client=http://127.0.0.1:$3 peer=http://127.0.0.1:$4 machine=$PWD

relocate() { sed -E "s#(^|[ =\"])(/(etc|var)/)#\1$machine\2#g"; }
follow() { eval "$(relocate <<<"$1")"; }
unit_values() { sed -n "s/^$1=-\?//p" "$unit" | relocate; }
etcdctl() { quorate ctl "$@"; }

# Stands in for systemd. It knows only the installed unit, and gives the member that unit's environment.
systemctl() {
    [ "${!#}.service" = "$(basename "$unit")" ] || { echo "there is no unit ${!#}" >&2; exit 1; }
    if [ "$1" != start ]; then
        kill "$member"
        wait "$member" || true
    fi
    if [ "$1" != stop ]; then
        (
            set -a
            eval "$(unit_values Environment)"
            . "$(unit_values EnvironmentFile)"
            exec quorate >>"$machine/member.log" 2>&1
        ) &
        member=$!
    fi
}

await_health() {
    until follow "$PAGE_HEALTH"; do
        kill -0 "$member"
        sleep 0.2
    done
}

# restore FILE VALUE follows the six steps, and requires the value that the file has.
restore() {
    relocate <<<"${PAGE_SOURCE/snapshot.db/$1}" >>"$(relocate <<<"$PAGE_SETTINGS")"
    (follow "$PAGE_MOVE")
    follow "$PAGE_START"
    await_health
    [ "$(etcdctl get key --print-value-only)" = "$2" ]
    sed -i '/^ETCD_RESTORE_FROM=/d' "$(relocate <<<"$PAGE_SETTINGS")"
    follow "$PAGE_RESTART"
    await_health
    [ "$(etcdctl get key --print-value-only)" = "$2" ]
}

# After a failed command, end the member too.
trap '[ $? = 0 ] || { tail -n 20 "$machine/member.log" >&2; kill -9 "$member"; }' EXIT

# Install the settings where the unit reads them. Only the addresses change, to those of one local member.
mkdir -p var/backups var/lib/etcd "$(dirname "$(unit_values EnvironmentFile)")"
cat <(relocate <"$settings") - >"$(unit_values EnvironmentFile)" <<END
ETCD_NAME=a
ETCD_INITIAL_CLUSTER=a=$peer
ETCD_LISTEN_PEER_URLS=$peer
ETCD_INITIAL_ADVERTISE_PEER_URLS=$peer
ETCD_LISTEN_CLIENT_URLS=$client
ETCD_ADVERTISE_CLIENT_URLS=$client
unset ETCD_LISTEN_METRICS_URLS
END
export ETCDCTL_ENDPOINTS=$client
systemctl start "$(basename "$unit" .service)"
await_health
etcdctl put key saved
etcdctl snapshot save var/backups/snapshot.db
etcdctl put key unsaved

follow "$PAGE_VARIABLES"
follow "$PAGE_STOP"
restore snapshot.db saved

etcdctl put key rescued
follow "$PAGE_STOP"
follow "$PAGE_INSPECT"
follow "$PAGE_RESCUE"
# The name of the old directory has the time in seconds.
sleep 1
restore rescued.db rescued
follow "$PAGE_STOP"
