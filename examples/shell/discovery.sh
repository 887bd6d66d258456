#!/usr/bin/env bash
# Keeps an instance of a service registered, or calls the live instances in turn.
# shellcheck source-path=SCRIPTDIR source=cli.sh
source "$(dirname "$0")/cli.sh"

register() {
  local key=/examples/services/$1/$2 missing granted answer
  missing="create($(quote "$key")) = \"0\""
  while true; do
    granted=$(retry ctl lease grant "$ttl") || return 1
    read -r _ lease _ <<<"$granted"
    quorate ctl lease keep-alive "$lease" >/dev/null & # exits when the lease is lost
    adopt
    retry ctl put --lease "$lease" -- "$key" "$2" >/dev/null && echo registered
    (($? != REFUSED)) || return 1
    # Until the lease is lost or the key is deleted.
    while kill -0 "$child" 2>/dev/null; do
      answer=$(txn "$missing" '')
      (($? != REFUSED)) || return 1
      [[ $answer != SUCCESS ]] || break
      sleep 1
    done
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
    ((${#live[@]} == 0)) || echo "call ${live[turn % ${#live[@]}]}" # Your request goes here.
    sleep 0.2
  done
}

case ${1:-}/$# in
register/3) register "$2" "$3" ;;
call/2) call "$2" ;;
*) usage 'register NAME ADDRESS | call NAME' ;;
esac
