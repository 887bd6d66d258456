//! Compares the settings of a running member with those that `etcd.service` would give Quorate.
//!
//! *Absent.* Members in containers or in other units, and units that start the server through a
//! shell. No package replaces such a unit, unless it is the one in [`VENDOR_UNITS`].
//!
//! *Contract.* The units in `deploy/debian` and `deploy/rpm`, and `deploy/systemd/takeover.sh`.

mod service;

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;

use config::Config;

use super::invocation::Invocation;
use super::read_text;
use crate::report::{Report, Topic};
use service::Service;

/// The unit of the administrator, which takes precedence and stays when packages change.
const OWN_UNIT: &str = "/etc/systemd/system/etcd.service";

/// The folders of drop-ins that no package owns. A file replaces an earlier one with its name.
const DROP_IN_FOLDERS: [&str; 3] = [
    "/usr/local/lib/systemd/system/etcd.service.d",
    "/run/systemd/system/etcd.service.d",
    "/etc/systemd/system/etcd.service.d",
];

/// Where a package of etcd has its unit, which disappears with that package.
const VENDOR_UNITS: [&str; 2] =
    ["/usr/lib/systemd/system/etcd.service", "/lib/systemd/system/etcd.service"];

/// The program of all packages.
const PACKAGED_PROGRAM: &str = "/usr/bin/etcd";

/// The lines of the packaged units that determine a member's settings.
const DEB_UNIT: &str = "\
Environment=DAEMON_ARGS=
Environment=ETCD_NAME=%H
Environment=ETCD_DATA_DIR=/var/lib/etcd/default
EnvironmentFile=-/etc/default/etcd
ExecStart=/usr/bin/etcd $DAEMON_ARGS
";
const RPM_UNIT: &str = "\
WorkingDirectory=/var/lib/etcd
EnvironmentFile=-/etc/etcd/etcd.conf
ExecStart=/usr/bin/etcd
";

/// The configuration file of Percona's packages, and the drop-in with which Quorate's keep it.
const CONFIG_FILE: &str = "/etc/etcd/etcd.conf.yaml";
const DROP_IN_NAME: &str = "00-config-file.conf";
const DROP_IN: &str = "\
WorkingDirectory=/var/lib/etcd
ExecStart=
ExecStart=/usr/bin/etcd --config-file /etc/etcd/etcd.conf.yaml
";

/// The endings of the flags that decide which data a member serves, where, and to whom. The TLS
/// flags do so too.
const ESSENTIAL: [&str; 4] = ["-dir", "client-urls", "peer-urls", "auth-token"];

/// Reports the differences between `running`, the settings of process `pid`, and those of the unit.
pub(super) fn check(pid: i64, process: &Invocation, running: &Config, report: &mut Report) {
    let other = other_unit(pid);
    let is_other_member = |unit: &String| unit.contains("etcd") || unit.contains("quorate");
    if !process.is_local() || other.as_ref().is_some_and(is_other_member) {
        return;
    }
    let has_own_unit = Path::new(OWN_UNIT).exists();
    let is_packaged = process.program == PACKAGED_PROGRAM;
    if !has_own_unit && !is_packaged {
        return;
    }
    let unit = if has_own_unit { OWN_UNIT } else { "the unit of Quorate's package" };
    let by_hand = "Check the unit's settings with --env-file, --config-file or flags after --.";
    let next = match next_service(has_own_unit) {
        Ok(service) if service.program() == process.program => {
            if let Some(what) = service.unresolved() {
                let message = format!("{unit} was not compared, because it has {what}");
                // Only the unit of a package is replaced.
                return match has_own_unit {
                    true => report.skipped(Topic::Settings, message, by_hand),
                    false => report.unchecked(Topic::Settings, message, by_hand),
                };
            }
            service.invocation()
        }
        Ok(service) if is_packaged => {
            let message = format!("{unit} was not compared, because it runs {}", service.program());
            return report.skipped(Topic::Settings, message, by_hand);
        }
        Ok(_) => return,
        Err(why) => Err(why),
    };
    let remedy = match has_own_unit {
        true => {
            "Give the unit the settings that the member runs with. If you have changed them \
                 on purpose, restart the member first."
        }
        false => {
            "To keep the present unit, run `cp /lib/systemd/system/etcd.service \
                  /etc/systemd/system/`. If you have changed the settings on purpose, restart the \
                  member first."
        }
    };
    let next = match next.and_then(config_of) {
        Ok(next) => next,
        Err(why) => return report.refused(Topic::Settings, format!("{unit}: {why}"), remedy),
    };
    let changed = changed_flags(running, &next);
    if changed.is_empty() {
        return report.info(Topic::Settings, format!("{unit} has the running member's settings"));
    }
    let names = changed.join(", ");
    let message = format!("{unit} would start the member with other settings: {names}");
    let is_essential = changed.iter().any(|flag| ESSENTIAL.iter().any(|end| flag.ends_with(end)))
        || (&running.client_tls, &running.peer_tls) != (&next.client_tls, &next.peer_tls);
    // A member that something else has started may never be started by this unit.
    if other.is_none() && is_essential {
        report.blocked(Topic::Settings, message, remedy);
    } else {
        report.warning(Topic::Settings, message, remedy);
    }
}

/// The unit of the process unless it is `etcd.service`: that of a second member, of a supervisor,
/// or of a login session.
fn other_unit(pid: i64) -> Option<String> {
    let groups = fs::read_to_string(platform::others::process_dir(pid).join("cgroup")).ok()?;
    let mut units = groups.lines().filter_map(|line| line.rsplit('/').next());
    let unit = units.find(|unit| unit.ends_with(".service") || unit.ends_with(".scope"))?;
    (unit != "etcd.service").then(|| unit.to_owned())
}

/// The unit with its drop-ins, as it will be once Quorate is installed.
fn next_service(has_own_unit: bool) -> Result<Service, String> {
    let mut drop_ins = BTreeMap::new();
    let unit = if has_own_unit {
        read_text(OWN_UNIT)?
    } else {
        let is_debian = Path::new("/etc/debian_version").exists();
        let names_file = |path| read_text(path).is_ok_and(|text| text.contains(CONFIG_FILE));
        if VENDOR_UNITS.into_iter().any(names_file)
            && (!is_debian || names_file("/var/lib/dpkg/info/etcd-server.conffiles"))
        {
            drop_ins.insert(DROP_IN_NAME.into(), DROP_IN.to_owned());
        }
        (if is_debian { DEB_UNIT } else { RPM_UNIT }).to_owned()
    };
    for entry in DROP_IN_FOLDERS.into_iter().flat_map(fs::read_dir).flatten().flatten() {
        if entry.path().extension().is_some_and(|extension| extension == "conf") {
            drop_ins.insert(entry.file_name(), read_text(&entry.path().to_string_lossy())?);
        }
    }
    let host = platform::host_name();
    let mut service = Service::default();
    for text in [&unit].into_iter().chain(drop_ins.values()) {
        service.apply(text, &host);
    }
    Ok(service)
}

/// The settings of `invocation`, with paths in the same form as those of the running member.
fn config_of(mut invocation: Invocation) -> Result<Config, String> {
    invocation.translate_config_file()?;
    let mut config = match config::from_command_line(&invocation.flags, &invocation.variables) {
        Ok(config::Outcome::Serve(config, _)) => *config,
        Ok(_) => return Err("the flags ask for the help or the version".to_owned()),
        Err((refusal, _)) => return Err(refusal.to_string()),
    };
    invocation.translate_keys(&mut config);
    invocation.translate_directories(&mut config);
    Ok(config)
}

/// The flags that differ, except for those of a first start. Values are not reported, because some
/// are secret.
fn changed_flags(running: &Config, next: &Config) -> Vec<&'static str> {
    let [running, next] = [running, next].map(|config| {
        let mut config = config.clone();
        for directory in [&mut config.data_dir, &mut config.wal_dir] {
            if let Ok(real) = fs::canonicalize(&*directory) {
                *directory = real.to_string_lossy().into_owned();
            }
        }
        config
    });
    let mut flags = running.changed_flags(&next);
    flags.retain(|flag| !flag.starts_with("initial-cluster") && *flag != "config-file");
    flags.sort_unstable();
    flags
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_units_are_those_that_the_packages_install() {
        let script = include_str!("../../../../../../deploy/systemd/takeover.sh");
        for (installed, lines) in [
            (include_str!("../../../../../../deploy/debian/etcd.service"), DEB_UNIT),
            (include_str!("../../../../../../deploy/rpm/etcd.service"), RPM_UNIT),
            (script, DROP_IN),
        ] {
            let [mut real, mut assumed] = [(); 2].map(|()| Service::default());
            real.apply(installed, "host");
            assumed.apply(lines, "host");
            assert_eq!(real, assumed);
        }
        assert!(script.contains(DROP_IN_NAME));
    }

    #[test]
    fn only_settings_that_a_restart_applies_are_compared() {
        let config = |flags: &str, variables: &[(&str, &str)]| {
            let flags = flags.split_whitespace().map(str::to_owned).collect();
            let variables = variables.iter().map(|(name, value)| ((*name).into(), (*value).into()));
            config_of(Invocation::local(flags, variables.collect())).unwrap()
        };
        let running = config("--data-dir=/ --initial-cluster-token=a --max-wals=9", &[]);
        let same = config("", &[("ETCD_DATA_DIR", "/."), ("ETCD_MAX_WALS", "9")]);
        assert_eq!(changed_flags(&running, &same), [""; 0]);
        let other = config("--data-dir=/other --trusted-ca-file=/ca", &[]);
        assert_eq!(changed_flags(&running, &other), ["data-dir", "max-wals", "trusted-ca-file"]);
    }
}
