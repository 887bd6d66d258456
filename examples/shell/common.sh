# shellcheck shell=bash
# The parts that the examples share. They need bash 4.4, jq, and `quorate` in PATH.
# `quorate ctl` itself reads ETCDCTL_ENDPOINTS, ETCDCTL_USER, ETCDCTL_CACERT, ETCDCTL_CERT and ETCDCTL_KEY,
# tries all endpoints, logs in, and gives each request a timeout.

set -uo pipefail
ttl=${LEASE_TTL:-10}

usage() {
  echo "usage: $0 $1" >&2
  exit 2
}

# Repeats a command until it succeeds. Repeating the command must be harmless.
retry() {
  until "$@"; do sleep 0.5; done
}

# Quotes any text as a JSON string, which is also how a transaction takes keys and values.
quote() {
  jq -n --arg text "$1" '$text'
}

# txn COMPARISONS REQUESTS: runs the requests if all comparisons hold, and prints SUCCESS or FAILURE.
# After an error, the requests may or may not have been applied.
txn() {
  local answer
  answer=$(printf '%s\n\n%s\n\n\n' "$1" "$2" | quorate ctl txn) && echo "${answer%%$'\n'*}"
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

clean_up_at_exit() {
  child='' lease=''
  trap clean_up EXIT
  trap 'exit 0' INT TERM
}

# follow PREFIX: prints the keys under the prefix as one JSON object, at first and after each change.
# Prints "missed" if a compaction has removed changes that it has not printed. Run it in a subshell.
follow() {
  local prefix=$1 state='' revision response next_revision next_state
  # shellcheck disable=SC2016 # $prefix is a variable of jq
  local definitions='def name: .key | @base64d | ltrimstr($prefix); def value: .value // "" | @base64d;'
  clean_up_at_exit
  while true; do
    if [[ -z $state ]]; then
      read -r revision state < <(retry quorate ctl get --prefix "$prefix" -w json |
        jq -r --arg prefix "$prefix" "$definitions"'
          "\(.header.revision) \(reduce .kvs[]? as $kv ({}; .[$kv | name] = ($kv | value)))"')
      echo "$state"
    fi
    # The watch reconnects by itself. It ends after a compaction, or if its member has no leader.
    start quorate ctl watch --prefix "$prefix" --rev $((revision + 1)) -w json
    while read -r response <&3; do
      case $response in
      *'"CompactRevision":'[1-9]*) echo missed && state='' ;;
      *'"Events":['*)
        while read -r next_revision next_state; do
          revision=$next_revision state=$next_state
          echo "$state"
        done < <(jq -r --arg prefix "$prefix" "$definitions"'
          # The events of one transaction share a revision, and are shown together.
          foreach (input.Events | group_by(.kv.mod_revision)[]) as $events (.;
            reduce $events[] as {$type, $kv} (.;
              if $type == 1 then del(.[$kv | name]) else .[$kv | name] = ($kv | value) end);
            "\($events[0].kv.mod_revision) \(.)")' <<<"$state $response")
        ;;
      esac
    done
    clean_up
    sleep 0.5
  done
}

clean_up_at_exit
