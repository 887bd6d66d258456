#!/usr/bin/env bash
# Prints a configuration at the start and after each change.
# shellcheck source-path=SCRIPTDIR source=cli.sh
source "$(dirname "$0")/cli.sh"
(($# == 1)) || usage NAME

exec 3< <(follow "/examples/config/$1/")
adopt
while receive <&3; do
  if [[ $state == missed ]]; then
    echo missed # the next line has the whole configuration again
  else
    echo "config $state" # Apply the settings here.
  fi
done
exit 1
