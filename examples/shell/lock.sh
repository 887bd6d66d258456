#!/usr/bin/env bash
# Increments a counter under a lock.
# shellcheck source-path=SCRIPTDIR source=common.sh
source "$(dirname "$0")/common.sh"
(($# >= 2)) || usage 'NAME ID'
name=$1 id=$2

increment() {
  local counter=/examples/data/$name count value
  echo "locked $ETCD_LOCK_CREATE_REV"
  value=$(retry quorate ctl get "$counter" --print-value-only) || return
  count=${value%% *}
  [[ $count =~ ^[0-9]*$ ]] || return # bash would run any other text as an expression
  count=$((count + 1))
  sleep 0.2 # your work goes here
  value="$count $id $ETCD_LOCK_CREATE_REV"
  [[ $(retry fenced "put $(quote "$counter") $(quote "$value")") == SUCCESS ]] && echo "wrote $count"
}

if [[ ${3:-} == --locked ]]; then
  increment
  exit
fi

unset ETCD_LOCK_KEY # or the key of an enclosing lock would take precedence
# Runs this script again under the lock, and stops it before the lock can pass to another holder.
quorate ctl lock "/examples/lock/$name" --ttl "$ttl" --stop-on-loss -- "$BASH" "$0" "$name" "$id" --locked &
adopt
wait "$child" || { echo lost && exit 1; }
