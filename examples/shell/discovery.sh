#!/usr/bin/env bash
# Keeps an instance of a service registered, or calls the live instances in turn.
# shellcheck source-path=SCRIPTDIR source=common.sh
source "$(dirname "$0")/common.sh"

register() {
  local key=/examples/services/$1/$2 missing
  missing="create($(quote "$key")) = \"0\""
  while true; do
    open_session
    if quorate ctl put --lease "$lease" -- "$key" "$2" >/dev/null; then
      echo registered
      # Until the lease is lost or the key is deleted.
      while kill -0 "$child" 2>/dev/null && [[ $(txn "$missing" '') != SUCCESS ]]; do sleep 1; done
    fi
    clean_up
    sleep 0.5
  done
}

call() {
  local live=() state turn
  exec 3< <(follow "/examples/services/$1/")
  adopt
  for ((turn = 0; ; turn++)); do
    while read -r -t 0 <&3; do
      receive <&3 || exit 1
      [[ $state == missed ]] || mapfile -t live < <(jq '.[]' <<<"$state")
    done
    ((${#live[@]} == 0)) || echo "call ${live[turn % ${#live[@]}]}" # your request goes here
    sleep 0.2
  done
}

case ${1:-}/$# in
register/3) register "$2" "$3" ;;
call/2) call "$2" ;;
*) usage 'register NAME ADDRESS | call NAME' ;;
esac
