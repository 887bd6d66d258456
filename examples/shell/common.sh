# shellcheck shell=bash
# The parts that the examples share. They need bash 4.4, jq, timeout and `quorate` in PATH.
# `quorate ctl` itself reads ETCDCTL_ENDPOINTS, ETCDCTL_USER, ETCDCTL_CACERT, ETCDCTL_CERT and ETCDCTL_KEY,
# tries all endpoints, and logs in.

REFUSED=77 # the status if the settings or the request are wrong, so that another attempt would not help
LOST=75    # the status if a lease has ended
child='' lease=''

# Sends one request. Its status is 1 if another attempt may succeed.
ctl() {
  local error status=0 refusals='permission denied|authentication failed|user name is empty|too large|larger than max'
  { error=$(timeout --foreground 5 quorate ctl "$@" 2>&1 >&5); } 5>&1 || status=$?
  ((status != 0)) || return 0
  printf '%s\n' "${error:-no answer in time}" >&2
  [[ $error != *'lease not found'* ]] || return $LOST
  [[ $status != @(3|128) && ! $error =~ $refusals ]] || return $REFUSED
  return 1
}

# Repeats a request while its status is 1 and the script runs. Repeating it must be harmless.
retry() {
  local status
  until "$@"; do
    status=$?
    ((status == 1)) && sleep 0.5 && kill -0 $$ 2>/dev/null || return $status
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
  answer=$(printf '%s\n\n%s\n\n\n' "$1" "$2" | ctl txn) &&
    echo "${answer%%$'\n'*}"
}

# fenced REQUESTS: like txn, if this program still holds the lock of `quorate ctl lock`.
fenced() {
  txn "create($(quote "$ETCD_LOCK_KEY")) = \"$ETCD_LOCK_CREATE_REV\"" "$1"
}

# writable KEY: waits for a member, and fails if the user may not write the key. Changes nothing.
writable() {
  retry txn "create($(quote "$1")) < \"0\"" "put -- $(quote "$1") \"\"" >/dev/null
}

# locked NAME TTL COMMAND...: replaces this subshell by a command under a lock. The command and its
# children get SIGTERM when a quarter of the TTL is left, and are killed before the lock can pass on.
locked() {
  # The key of an enclosing lock would take precedence.
  exec env -u ETCD_LOCK_KEY quorate ctl lock "$1" --ttl "$2" --stop-on-loss -- "${@:3}"
}

# Makes the last background command the $child, which must not outlive this script: an orphan would
# renew its lease for ever. Even SIGKILL closes descriptor 4, and the reader then stops the child.
adopt() {
  child=$!
  exec 4> >(read -r _; kill "$child" 2>/dev/null)
}

# Stops $child, and revokes $lease. A lease that cannot be revoked expires.
clean_up() {
  [[ -z $child ]] || { kill "$child" && wait "$child"; } 2>/dev/null
  exec 4>&-
  [[ -z $lease ]] || ctl lease revoke "$lease" >/dev/null
  child='' lease=''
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
  child='' lease=''
  while true; do
    if [[ $state == missed ]]; then
      receive < <(retry ctl get --prefix "$prefix" -w json | jq -j --arg prefix "$prefix" "$definitions"'
        .header.revision as $revision | reduce .kvs[]? as $kv ({}; set($kv)) | record($revision)') || return
      send
    fi
    # The watch reconnects by itself. It ends after a compaction, or if its member has no leader.
    exec 3< <(exec quorate ctl watch --prefix "$prefix" --rev $((revision + 1)) -w json)
    adopt
    while receive; do send; done < <(
      exec 4>&-
      jq -jnR --unbuffered --arg prefix "$prefix" --slurpfile known <(echo "$state") "$definitions"'
        # The events of one transaction share a revision, and are shown together.
        def changes: if .CompactRevision > 0 then null else .Events // [] | group_by(.kv.mod_revision)[] end;
        foreach (inputs | select(startswith("{")) | fromjson | changes) as $events ($known[0];
          reduce $events[]? as {$type, $kv} (.; if $type == 1 then unset($kv) else set($kv) end);
          if $events then record($events[0].kv.mod_revision) else "missed" | record(0) end)' <&3)
    clean_up
    retry ctl get --prefix "$prefix" --limit 1 --keys-only >/dev/null || return # the watch may have been refused
    sleep 0.5
  done
}
