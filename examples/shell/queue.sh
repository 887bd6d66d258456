#!/usr/bin/env bash
# Adds an element to a queue, or works on the elements.
# shellcheck source-path=SCRIPTDIR source=cli.sh
source "$(dirname "$0")/cli.sh"
queue=/examples/queue/${2:-}

ATTEMPTS_MAX=5 # the pauses between them last 2, 4, 8 and 16 seconds
ROOM=4096      # bytes for an error, and for the rest of a worker's transaction

# process ID VALUE: an exit status other than 0 is a failure.
process() {
  sleep 0.1 # Your work goes here. It must stop at SIGTERM.
}

put() {
  local item=$queue/items/$1 key absent=()
  # If one of the keys exists, the element was stored before. The last key never exists. It makes
  # this request larger than any of a worker, so the cluster refuses what could not be finished.
  for key in "$queue"/{items,done,failed}/"$1" "$item$item$item$(printf "%${ROOM}s" '')"; do
    absent+=("create($(quote "$key")) = \"0\"")
  done
  retry txn "$(printf '%s\n' "${absent[@]}")" "put -- $(quote "$item") $(quote "$2")" >/dev/null || return 1
  echo stored
}

# IDs and values are kept with each byte as \xNN, which a transaction and printf read exactly.
# ids KIND [FLAG...]: prints "=" and the ID of each key of a kind, the oldest first.
ids() {
  local LC_ALL=C prefix=$queue/$1/
  retry ctl get --prefix "$prefix" --sort-by CREATE --order ASCEND --keys-only --hex "${@:2}" |
    sed '/^$/d' | cut -c $((4 * ${#prefix} + 1))- | sed 's/^/=/'
}

# value_of QUOTED_KEY
value_of() {
  printf '\nget -- %s\n\n\n' "$1" | ctl txn --hex | sed -n 4p
}

# Neither this nor process may be called in a condition, or before && or ||. There, bash would ignore
# `set -e` in the work.
attempt() {
  local at answer before number value id text pause status kind='done' error='its workers crashed or were cut off'
  at=$(quote "$queue")
  at=${at%\"} # without the closing quote
  local item="$at/items/$1\"" claim="$at/claims/$1\"" attempts="$at/attempts/$1\""
  local mine="lease($claim) = \"$session\"" finish="del $item"$'\n'"del $claim"$'\n'"del $attempts"
  before=$(retry value_of "$attempts") || return
  printf -v before %b "$before"
  [[ $before =~ ^[1-9][0-9]{0,8}$ ]] || before=0 # bash would run any other text as an expression
  number=$((before + 1)) undo=("$mine" "put $attempts $before")
  # The element stays in the queue. The attempt is counted first, in case it kills the worker.
  answer=$(txn "create($item) > \"0\"
                create($claim) = \"0\"" "put --lease $session $claim \"\"
                                         put $attempts $number") || return
  [[ $answer == SUCCESS ]] || return 0
  value=$(retry value_of "$item") || return
  printf -v id %b "$1"
  printf -v text %b "$value"
  if ((number <= ATTEMPTS_MAX)); then
    (process "$id" "$text")
    status=$? error=''
    ((status == 0)) || error="exit status $status"
  fi
  if [[ $error ]]; then
    echo "attempt $number at $(quote "$id") failed: $error" >&2
    if ((number < ATTEMPTS_MAX)); then
      # The claim moves to a lease that nobody renews, and so ends after the pause.
      answer=$(retry ctl lease grant $((2 ** number))) && read -r _ pause _ <<<"$answer" &&
        retry txn "$mine" "put --lease $pause $claim \"\"" >/dev/null && sleep 0.2
      return
    fi
    kind=failed finish+=$'\n'"put $at/errors/$1\" \"$error\""
  fi
  answer=$(retry txn "$mine" "$finish"$'\n'"put -- $at/$kind/$1\" \"$value\"") || return
  [[ $answer != SUCCESS ]] || echo "$kind $(quote "$id")"
}

# Runs under a lock of its own, whose lease also holds the claims.
work() {
  local taken items oldest status
  session=${ETCD_LOCK_KEY##*/} undo=()
  trap '((${#undo[@]} == 0)) || txn "${undo[@]}" >/dev/null' EXIT # a clean stop is no attempt
  while true; do
    taken=$(ids claims) && items=$(ids items --limit $(($(grep -c = <<<"$taken") + 1))) || return
    if oldest=$(grep -m1 -vxFf <(echo "$taken") <<<"$items") && [[ $oldest ]]; then
      attempt "${oldest#=}"
      status=$?
      ((status == 0)) || return $status
      undo=()
    else
      sleep 0.5
    fi
  done
}

serve() {
  while writable "$queue/workers/"; do
    locked "$queue/workers/$HOSTNAME-$$-$RANDOM" "$ttl" "$BASH" "$0" work "$1" --locked &
    adopt
    wait "$child"
    (($? != REFUSED)) || break
    clean_up
    sleep 1
  done
  return 1
}

case ${1:-}/$# in
put/4) put "$3" "$4" ;;
work/2) serve "$2" ;;
work/3) if [[ $3 == --locked ]]; then work; else usage 'work NAME'; fi ;;
*) usage 'put NAME ID VALUE | work NAME' ;;
esac
