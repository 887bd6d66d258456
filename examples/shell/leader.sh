#!/usr/bin/env bash
# Works only while it is the leader, and campaigns again after a loss.
# shellcheck source-path=SCRIPTDIR source=cli.sh
source "$(dirname "$0")/cli.sh"
(($# >= 2)) || usage 'NAME ID'
name=$1 id=$2

lead() {
  local work
  work="put $(quote "/examples/work/$name") $(quote "$id $ETCD_LOCK_CREATE_REV")"
  # The value of the oldest key tells observers who leads.
  [[ $(retry fenced "put --ignore-lease -- $(quote "$ETCD_LOCK_KEY") $(quote "$id")") == SUCCESS ]] || return
  echo "leading $ETCD_LOCK_CREATE_REV"
  while [[ $(retry fenced "$work") == SUCCESS ]]; do
    sleep 0.2 || return # Your work goes here. It must stop at SIGTERM.
  done
}

if [[ ${3:-} == --leading ]]; then
  trap 'exit 0' INT TERM # being stopped is no error
  lead
  exit
fi

while writable "/examples/leader/$name/" && writable "/examples/work/$name"; do
  # Runs this script again as the leader, and stops it before another candidate can lead.
  exec 3< <(locked "/examples/leader/$name" "$ttl" "$BASH" "$0" "$name" "$id" --leading)
  adopt
  # The leader may be killed, so its end is reported from here.
  if read -r line <&3; then
    echo "$line"
    while read -r line <&3; do echo "$line"; done
    echo stopped
  fi
  clean_up
  sleep 1
done
exit 1
