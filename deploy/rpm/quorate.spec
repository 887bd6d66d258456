# Packages the files that "cargo xtask release" has staged. It defines the quorate_* macros.

# The binary is final, and may be for another architecture: do not strip or inspect it.
%global debug_package %{nil}
%global __os_install_post %{nil}
%global _build_id_links none

Name: quorate
Version: %{quorate_version}
Release: 1
Summary: Consistent key-value store that replaces etcd
License: Apache-2.0
AutoReqProv: no
Requires(pre): /usr/sbin/groupadd /usr/sbin/useradd coreutils grep
Requires(post): coreutils sed
Requires(posttrans): coreutils
Provides: etcd = %{quorate_etcd_version}
# With Obsoletes, a routine system upgrade would replace etcd without being asked to.
Conflicts: etcd

%description
Quorate implements etcd's API, flags, data directory and peer protocol.

This package contains the server, the commands etcd, etcdctl and etcdutl, and
the systemd unit etcd.service. It takes over the configuration and the data
of the package etcd.

%install
cp -a "%{quorate_files}/." "%{buildroot}"

%pre
getent group etcd >/dev/null || groupadd --system etcd
getent passwd etcd >/dev/null ||
    useradd --system --gid etcd --home-dir /var/lib/etcd --shell /sbin/nologin etcd

# Percona's unit passes a configuration file, which erasing its package renames or deletes. If that
# package was erased earlier, only the renamed file is left.
unit=/usr/lib/systemd/system/etcd.service
file=/etc/etcd/etcd.conf.yaml
if [ "$1" -eq 1 ]; then
    if [ -e $file ] && grep -qsF $file $unit; then
        cp -p $file $file.before-quorate
    elif [ -e $file.rpmsave ] && [ ! -e $file ] && [ ! -e $unit ]; then
        cp -p $file.rpmsave $file.before-quorate
    fi
fi

%post
saved=/etc/etcd/etcd.conf.yaml.before-quorate
if [ "$1" -gt 1 ]; then
    echo 'Quorate was not restarted. Run "systemctl restart etcd" on one member at a time.'
elif [ -n "$(ls -A /var/lib/etcd 2>/dev/null)" ] || [ -e $saved ] ||
    [ -e /etc/systemd/system/etcd.service ]; then
    sh /usr/share/quorate/takeover.sh \
        'cd /var/lib/etcd && quorate preflight --env-file /etc/etcd/etcd.conf' $saved
else
    echo 'To start Quorate, edit /etc/etcd/etcd.conf and run "systemctl enable --now etcd".'
fi

%preun
if [ "$1" -eq 0 ] && [ -d /run/systemd/system ]; then
    systemctl --no-reload disable --now etcd.service || true
fi

%postun
if [ "$1" -eq 0 ] && [ -d /run/systemd/system ]; then
    systemctl daemon-reload || true
fi

%posttrans
if [ -e /etc/etcd/etcd.conf.yaml.before-quorate ]; then
    mv -f /etc/etcd/etcd.conf.yaml.before-quorate /etc/etcd/etcd.conf.yaml
fi
# The package does not own the data directory, so that an existing one keeps its owner and mode.
# It is created last, because erasing the package etcd removes the directory if it is empty.
if [ ! -e /var/lib/etcd ]; then
    install -d -m 700 -o etcd -g etcd /var/lib/etcd
fi
if [ -d /run/systemd/system ]; then
    systemctl daemon-reload || true
fi

%files
%defattr(-, root, root, -)
# The directory is not owned, so that an existing one with private keys keeps its mode.
%config(noreplace) %attr(0600, root, root) /etc/etcd/etcd.conf
/usr/bin/*
/usr/lib/systemd/system/etcd.service
/usr/share/bash-completion/completions/*
/usr/share/fish/vendor_completions.d/*
/usr/share/quorate
/usr/share/zsh/site-functions/*
%doc /usr/share/doc/quorate
%doc /usr/share/man/man1/*
%license /usr/share/licenses/quorate
