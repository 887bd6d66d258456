# shellcheck shell=bash
# What the examples need as commands: settings, usage and signals.
# shellcheck source-path=SCRIPTDIR source=common.sh
source "$(dirname "$0")/common.sh"

set -uo pipefail
hash jq timeout quorate || exit 1

die() {
  echo "$1" >&2
  exit "${2:-1}"
}

usage() {
  die "usage: $0 $1" 2
}

ttl=${LEASE_TTL:-10}
[[ $ttl =~ ^[1-9][0-9]{0,8}$ ]] || die 'LEASE_TTL must be a positive number of seconds, such as 10'

# SIGTERM has no trap of its own, which would have to wait for the end of the current command.
trap clean_up EXIT
trap 'exit 130' INT
