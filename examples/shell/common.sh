# shellcheck shell=bash
# The parts that the examples share. They need bash 4.4, jq, timeout and `quorate` in PATH.
# `quorate ctl` itself reads ETCDCTL_ENDPOINTS, ETCDCTL_USER, ETCDCTL_CACERT, ETCDCTL_CERT and ETCDCTL_KEY,
# tries all endpoints, logs in, and gives each request a timeout, except for a transaction.

set -uo pipefail
hash jq timeout quorate || exit 1
ttl=${LEASE_TTL:-10}

usage() {
  echo "usage: $0 $1" >&2
  exit 2
}

# Repeats a command until it succeeds, or the script has ended. Repeating the command must be harmless.
retry() {
  until "$@"; do
    sleep 0.5
    kill -0 $$ 2>/dev/null || exit
  done
}

# Quotes any text as a JSON string, which is also how a transaction takes keys and values.
quote() {
  jq -n --arg text "$1" '$text'
}

# txn COMPARISONS REQUESTS: runs the requests if all comparisons hold, and prints SUCCESS or FAILURE.
# After an error, the requests may or may not have been applied.
txn() {
  local answer
  answer=$(printf '%s\n\n%s\n\n\n' "$1" "$2" | timeout --foreground 5 quorate ctl txn) &&
    echo "${answer%%$'\n'*}"
}

# fenced REQUESTS: like txn, if this program still holds the lock of `quorate ctl lock`.
fence=${ETCD_LOCK_KEY:+"create($(quote "$ETCD_LOCK_KEY")) = \"$ETCD_LOCK_CREATE_REV\""}
fenced() {
  txn "${fence:?}" "$1"
}

# Makes the last background command the $child, which must not outlive this script: an orphan would
# renew its lease for ever. Even SIGKILL closes descriptor 4, and the reader then stops the child.
adopt() {
  child=$!
  exec 4> >(read -r _; kill "$child" 2>/dev/null)
}

# Starts a command in the background, as $child. Its output can be read from descriptor 3.
start() {
  exec 3< <(exec "$@")
  adopt
}

# Gets a lease, as $lease. $child renews the lease, and exits when it is lost.
open_session() {
  read -r _ lease _ <<<"$(retry quorate ctl lease grant "$ttl")"
  quorate ctl lease keep-alive "$lease" >/dev/null &
  adopt
}

# Stops $child, and revokes $lease. A lease that cannot be revoked expires.
clean_up() {
  [[ -z $child ]] || { kill "$child" && wait "$child"; } 2>/dev/null
  exec 4>&-
  [[ -z $lease ]] || quorate ctl lease revoke "$lease" >/dev/null
  child='' lease=''
}

# SIGTERM has no trap of its own, which would have to wait for the end of the current command.
clean_up_at_exit() {
  child='' lease=''
  trap clean_up EXIT
  trap 'exit 130' INT
}

# Reads a record of `follow` into $revision and $state. A record begins with its size, because bash
# reads a line from a pipe byte by byte.
receive() {
  local LC_ALL=C at size text
  read -r at size && read -r -N "$size" text && revision=$at state=$text
}

send() {
  local LC_ALL=C
  printf '%s %s\n%s' "$revision" "${#state}" "$state"
}

# follow PREFIX: sends the keys under the prefix as one JSON object, at first and after each change.
# Sends "missed" if a compaction has removed changes that it has not sent. Run it in a subshell.
follow() {
  local prefix=$1 revision state=missed
  # shellcheck disable=SC2016 # these are variables of jq
  local definitions='
    def set($kv): .[$kv.key | @base64d | ltrimstr($prefix)] = ($kv.value // "" | @base64d);
    def unset($kv): del(.[$kv.key | @base64d | ltrimstr($prefix)]);
    def record($revision): tostring | "\($revision) \(utf8bytelength)\n\(.)";'
  clean_up_at_exit
  while true; do
    if [[ $state == missed ]]; then
      receive < <(retry quorate ctl get --prefix "$prefix" -w json | jq -j --arg prefix "$prefix" "$definitions"'
        .header.revision as $revision | reduce .kvs[]? as $kv ({}; set($kv)) | record($revision)') || exit
      send
    fi
    # The watch reconnects by itself. It ends after a compaction, or if its member has no leader.
    start quorate ctl watch --prefix "$prefix" --rev $((revision + 1)) -w json
    while receive; do send; done < <(
      jq -jnR --unbuffered --arg prefix "$prefix" --slurpfile known <(echo "$state") "$definitions"'
        # The events of one transaction share a revision, and are shown together.
        def changes: if .CompactRevision > 0 then null else .Events // [] | group_by(.kv.mod_revision)[] end;
        foreach (inputs | select(startswith("{")) | fromjson | changes) as $events ($known[0];
          reduce $events[]? as {$type, $kv} (.; if $type == 1 then unset($kv) else set($kv) end);
          if $events then record($events[0].kv.mod_revision) else "missed" | record(0) end)' <&3)
    clean_up
    sleep 0.5
  done
}

clean_up_at_exit
