# Follows docs/tasks/enable-tls.md, and then the first procedure of docs/tasks/root-password.md. machines.sh runs it.

await_health() {
    local status
    for _ in {1..10}; do
        status=$(follow "$PAGE_STATUS")
        [ "$(grep -cE ' m[123] .* healthy ' <<<"$status")" != 3 ] || return 0
    done
    echo "$status"
    return 1
}

export ETCDCTL_ENDPOINTS=http://127.0.0.1:${clients[1]}
follow "$PAGE_CERTIFICATES"
for n in 1 2 3; do
    add_settings "$PAGE_ACCEPT"
    follow "$PAGE_RESTART"
    expect_service
done
await_health

follow "$PAGE_CLIENTS"
scheme=https
expect_service

for n in 1 2 3; do
    id=$(quorate ctl member list | awk -F', ' -v name="m$n" '$3 == name { print $1 }')
    follow "$PAGE_STOP"
    expect_service
    follow "$(adapt "$PAGE_UPDATE")"
    add_settings "$PAGE_REQUIRE"
    follow "$PAGE_START"
    expect_service
    await_health
done
# The six restarts may count as frequent changes of the leader, so the exit code is not checked.
report=$(follow "$PAGE_DOCTOR -w json" || true)
for check in peer-urls client-urls new-peer-connections; do
    grep -q "\"name\":\"$check\"[^}]*\"result\":\"passed\"" <<<"$report" || { echo "$check: $report"; exit 1; }
done

# No port serves plain HTTP or a client without a certificate, and no peer port serves a user.
version() { curl -sSf --noproxy '*' --cacert certs/ca.crt "$1/version" ${2:+--cert "$2.crt" --key "$2.key"}; }
for n in 1 2 3; do
    for port in "${clients[n]}" "${peers[n]}"; do
        version "https://127.0.0.1:$port" certs/members/m1/member
        fails version "http://127.0.0.1:$port"
        fails version "https://127.0.0.1:$port"
    done
    fails version "https://127.0.0.1:${peers[n]}" certs/users/root/user
done

lose_password
rm -r certs/users/root
follow "$PAGE_NEW_ROOT"
(unset "${!ETCDCTL_C@}" ETCDCTL_KEY ETCDCTL_ENDPOINTS; ETCDCTL_COMMAND_TIMEOUT=60s follow "$PAGE_PASSWD" <<<a-new-long-password)
expect_new_password
