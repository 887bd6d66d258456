#!/usr/bin/env bash
# Works only while it is the leader, and campaigns again after a loss.
# shellcheck source-path=SCRIPTDIR source=common.sh
source "$(dirname "$0")/common.sh"
(($# >= 2)) || usage 'NAME ID'
name=$1 id=$2

lead() {
  local work
  work="put $(quote "/examples/work/$name") $(quote "$id $ETCD_LOCK_CREATE_REV")"
  # The value of the oldest key tells observers who leads.
  [[ $(retry fenced "put --ignore-lease -- $(quote "$ETCD_LOCK_KEY") $(quote "$id")") == SUCCESS ]] || return
  echo "leading $ETCD_LOCK_CREATE_REV"
  until [[ $(fenced "$work") == FAILURE ]]; do
    sleep 0.2 # your work goes here
  done
}

if [[ ${3:-} == --leading ]]; then
  trap 'exit 0' INT TERM # being stopped is no error
  lead
  exit
fi

unset ETCD_LOCK_KEY # or the key of an enclosing lock would take precedence
while true; do
  # Runs this script again as the leader, and stops it before another candidate can lead.
  start quorate ctl lock "/examples/leader/$name" --ttl "$ttl" --stop-on-loss -- "$BASH" "$0" "$name" "$id" --leading
  # The leader may be killed, so its end is reported from here.
  if read -r line <&3; then
    echo "$line"
    while read -r line <&3; do echo "$line"; done
    echo stopped
  fi
  clean_up
  sleep 0.5
done
