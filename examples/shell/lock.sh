#!/usr/bin/env bash
# Increments a counter under a lock.
# shellcheck source-path=SCRIPTDIR source=cli.sh
source "$(dirname "$0")/cli.sh"
(($# >= 2)) || usage 'NAME ID'
name=$1 id=$2

increment() {
  local counter=/examples/data/$name count value answer
  echo "locked $ETCD_LOCK_CREATE_REV"
  value=$(retry ctl get "$counter" --print-value-only) || return
  count=${value%% *}
  [[ $count =~ ^[0-9]*$ ]] || die "$counter does not start with a number; delete it" # bash would run other text
  count=$((10#0$count + 1))
  sleep 0.2 || return # Your work goes here. It must stop at SIGTERM.
  value="$count $id $ETCD_LOCK_CREATE_REV"
  answer=$(retry fenced "put $(quote "$counter") $(quote "$value")") || return
  [[ $answer == SUCCESS ]] || return "$LOST"
  echo "wrote $count"
}

if [[ ${3:-} == --locked ]]; then
  increment
  exit
fi

# Runs this script again under the lock, and stops it before the lock can pass to another holder.
locked "/examples/lock/$name" "$ttl" "$BASH" "$0" "$name" "$id" --locked &
adopt
wait "$child"
case $? in
0) exit 0 ;;
5 | "$LOST") echo lost ;; # ctl has stopped the work, or the fence has rejected its write
esac
exit 1
