#!/usr/bin/env bash
# Adds an element to a queue, or works on the elements.
# shellcheck source-path=SCRIPTDIR source=common.sh
source "$(dirname "$0")/common.sh"
queue=/examples/queue/${2:-}

# Stores an element, unless its ID is already waiting or done.
put() {
  local item result
  item=$(quote "$queue/items/$1") result=$(quote "$queue/done/$1")
  retry txn "create($item) = \"0\"
             create($result) = \"0\"" "put -- $item $(quote "$2")" >/dev/null
  echo stored
}

# Works on the oldest unclaimed element, if there is one. Fails if a claim may be left behind.
next() {
  local items created id item claim result value answer
  # One line for each element. jq quotes the texts, so they contain no tab or newline.
  items=$(retry quorate ctl get --prefix "$queue/items/" --sort-by CREATE -w json | jq -r --arg queue "$queue" '
    .kvs[]? | (.key | @base64d | ltrimstr("\($queue)/items/")) as $id
    | [.create_revision, $id, "\($queue)/\("items", "claims", "done")/\($id)", (.value // "" | @base64d)]
    | map(tojson) | join("\t")') || return
  while IFS=$'\t' read -r created id item claim result value && [[ $created ]]; do
    answer=$(txn "create($item) = \"$created\"
                  create($claim) = \"0\"" "put --lease $lease $claim \"\"") || return
    [[ $answer == SUCCESS ]] || continue
    sleep 0.1 # your work goes here; if this worker fails, another one repeats it
    answer=$(txn "lease($claim) = \"$lease\"" "del $item
                                               del $claim
                                               put -- $result $value")
    [[ $answer == SUCCESS ]] && echo "done $id"
    return
  done <<<"$items"
  sleep 0.5
}

work() {
  while true; do
    open_session
    while kill -0 "$child" 2>/dev/null && next; do :; done
    clean_up # returns a claimed element to the queue
  done
}

case ${1:-}/$# in
put/4) put "$3" "$4" ;;
work/2) work ;;
*) usage 'put NAME ID VALUE | work NAME' ;;
esac
