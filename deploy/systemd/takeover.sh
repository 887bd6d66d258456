# shellcheck shell=sh
# Run by the deb and the rpm when they are installed over an earlier etcd. Keeps the settings of a
# unit that has disappeared with its package, and prints the next steps.
#
# $1 is the command that checks the settings of Quorate's own unit.
# $2 is the file /etc/etcd/etcd.conf.yaml, or a copy of it, if the earlier package has owned it.
set -e

check=$1
unit=/etc/systemd/system/etcd.service
drop_in=$unit.d/00-config-file.conf

# Percona's unit passes a configuration file. In older releases it runs as root, so the owner of the
# data decides on the user.
keep_config_file() {
    # The key may be indented or quoted, follow a byte order mark, or be part of JSON.
    key="^(.*[^[:alnum:]-])?data-dir[\"']?[[:space:]]*:[[:space:]]*"
    value="(\"([^\"]*)\"|'([^']*)'|([^#]*[^#[:space:]]))"
    data=$(LC_ALL=C sed -nE -e 's/(^|[[:space:]])#.*//' -e "s/$key$value.*/\3\4\5/p" "$1")
    user=$(
        cd /var/lib/etcd 2>/dev/null || cd /
        stat -c '%U %u' "${data:-.}/member" ./*.etcd/member 2>/dev/null |
            sed -e 's/^UNKNOWN //' -e 's/ [0-9]*$//' -e q
    )
    mkdir -p "$unit.d"
    cat >"$drop_in" <<END
# Written by the package quorate, to start the member as the package of etcd did.
[Service]
User=${user:-etcd}
WorkingDirectory=/var/lib/etcd
ExecStart=
ExecStart=/usr/bin/etcd --config-file /etc/etcd/etcd.conf.yaml
END
    chmod 644 "$drop_in"
}

if [ -e "$unit" ]; then
    check="# $unit stays in use. Unless it starts
       # /usr/bin/etcd, change it, or it starts the old etcd. Name its settings:
       quorate preflight [--env-file FILE] [--config-file FILE] [-- FLAGS]"
elif [ -e "$drop_in" ] || [ -e "${2:-}" ]; then
    [ -e "$drop_in" ] || keep_config_file "$2"
    check="# $drop_in keeps this file in use.
       cd /var/lib/etcd && quorate preflight --config-file /etc/etcd/etcd.conf.yaml"
fi

cat <<END

Quorate found the settings or data of an earlier etcd, and has changed neither.
QUORATE HAS NOT BEEN STARTED. Removing etcd's package may have stopped this member.

  1. Run "systemctl stop etcd", and copy the data directory. An older etcd may
     reject it after Quorate's start.
  2. Check it. Go on only if the report names your member and its data:
       $check
  3. Start the member. If the unit is enabled, the next boot also starts it.
       systemctl enable --now --no-block etcd

In a cluster of etcd 3.5 or later, finish one member before you begin the next.
etcd 3.4 or older cannot share a cluster with Quorate, which refuses to start
beside it. Install this package on ALL members, and then start them all. The
cluster is unavailable in between.

END
