//! Compares the settings of a running member with those that `etcd.service` would give Quorate.
//!
//! *Invariants.* The member's unit is compared, or is reported as unchecked.
//!
//! *Absent.* Members in containers or in other units, which no package replaces.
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

/// The folders of drop-ins that a package may own, and remove.
const VENDOR_DROP_IN_FOLDERS: [&str; 2] =
    ["/usr/lib/systemd/system/etcd.service.d", "/lib/systemd/system/etcd.service.d"];

/// The program of all packages.
const PACKAGED_PROGRAM: &str = "/usr/bin/etcd";

/// The lines of the packaged units that determine a member's settings.
const DEB_UNIT: &str = "\
[Service]
Environment=DAEMON_ARGS=
Environment=ETCD_NAME=%H
Environment=ETCD_DATA_DIR=/var/lib/etcd/default
EnvironmentFile=-/etc/default/etcd
ExecStart=/usr/bin/etcd $DAEMON_ARGS
";
const RPM_UNIT: &str = "\
[Service]
WorkingDirectory=/var/lib/etcd
EnvironmentFile=-/etc/etcd/etcd.conf
ExecStart=/usr/bin/etcd
";

/// The configuration file of Percona's packages, and the drop-in with which Quorate's keep it.
const CONFIG_FILE: &str = "/etc/etcd/etcd.conf.yaml";
const DROP_IN_NAME: &str = "00-config-file.conf";
const DROP_IN: &str = "\
[Service]
WorkingDirectory=/var/lib/etcd
ExecStart=
ExecStart=/usr/bin/etcd --config-file /etc/etcd/etcd.conf.yaml
";

/// The endings of the flags that decide which data a member serves, where, and to whom. The TLS
/// flags do so too.
const ESSENTIAL: [&str; 4] = ["-dir", "client-urls", "peer-urls", "auth-token"];

/// Reports the differences between `running`, the settings of process `pid`, and those of the unit.
pub(super) fn check(pid: i64, process: &Invocation, running: &Config, report: &mut Report) {
    let running_unit = unit_of(pid);
    let other = running_unit.as_ref().filter(|unit| *unit != "etcd.service");
    let is_other_member = |unit: &String| unit.contains("etcd") || unit.contains("quorate");
    if !process.is_local() || other.is_some_and(is_other_member) {
        return;
    }
    let has_own_unit = Path::new(OWN_UNIT).exists();
    let has_vendor_unit = VENDOR_UNITS.iter().any(|path| Path::new(path).exists());
    let is_packaged = process.program == PACKAGED_PROGRAM
        || (has_vendor_unit && ["/bin/etcd", "etcd"].contains(&process.program.as_str()));
    let is_in_unit = running_unit.is_some() && other.is_none();
    let service = next_service(has_own_unit);
    let is_named = service.as_ref().is_ok_and(|service| service.program() == process.program);
    if !(is_packaged || is_in_unit || is_named) {
        return;
    }
    let unit = if has_own_unit { OWN_UNIT } else { "the unit of Quorate's package" };
    let next = match service {
        _ if !has_own_unit && !is_packaged => Err(format!("no package has {}", process.program)),
        service => service.and_then(|service| {
            check_program(&service, &process.program, report)?;
            service.invocation()
        }),
    };
    let next = match next {
        Ok(next) => next,
        Err(why) => {
            let message = format!("etcd.service was not compared with the running member: {why}");
            let remedy = "Find the settings that the unit will have, and check them without --pid: \
                          use --env-file, --config-file or flags after --.";
            return report.unchecked(Topic::Settings, message, remedy);
        }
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
    let next = match config_of(next) {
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

/// Fails unless the unit starts the server directly, and has only lines that are understood. Warns
/// if it would go on starting etcd after the installation of a package.
fn check_program(service: &Service, running: &str, report: &mut Report) -> Result<(), String> {
    let program = service.program();
    let name = program.rsplit('/').next().unwrap_or_default();
    if program != running && !["etcd", "quorate"].contains(&name) {
        return Err(format!("it runs {program:?}"));
    }
    if let Some(what) = service.unresolved() {
        return Err(format!("it has {what}"));
    }
    let real = fs::canonicalize(program).unwrap_or_default();
    if ![PACKAGED_PROGRAM, "/bin/etcd"].contains(&program) && !real.ends_with("quorate") {
        let message = format!("etcd.service starts {program}, which no package replaces");
        let remedy = format!("Replace that file, or let the unit start {PACKAGED_PROGRAM}.");
        report.warning(Topic::Settings, message, &remedy);
    }
    Ok(())
}

/// The unit of the process: `etcd.service`, or that of a second member, of a supervisor, or of a
/// login session.
fn unit_of(pid: i64) -> Option<String> {
    let groups = fs::read_to_string(platform::others::process_dir(pid).join("cgroup")).ok()?;
    let mut units = groups.lines().filter_map(|line| line.rsplit('/').next());
    let unit = units.find(|unit| unit.ends_with(".service") || unit.ends_with(".scope"))?;
    Some(unit.to_owned())
}

/// The unit with its drop-ins, as it will be once Quorate is installed.
fn next_service(has_own_unit: bool) -> Result<Service, String> {
    let real = |path: &str| fs::canonicalize(path).ok();
    if has_own_unit && VENDOR_UNITS.map(real).contains(&real(OWN_UNIT)) {
        return Err(format!("{OWN_UNIT} is a link to a unit that a package replaces"));
    }
    if let Some(entry) = drop_ins_of(&VENDOR_DROP_IN_FOLDERS).next() {
        return Err(format!("the drop-in {} may belong to a package", entry.path().display()));
    }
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
    for entry in drop_ins_of(&DROP_IN_FOLDERS) {
        drop_ins.insert(entry.file_name(), read_text(&entry.path().to_string_lossy())?);
    }
    let host = platform::host_name();
    let mut service = Service::default();
    for text in [&unit].into_iter().chain(drop_ins.values()) {
        service.apply(text, &host);
    }
    Ok(service)
}

fn drop_ins_of(folders: &[&str]) -> impl Iterator<Item = fs::DirEntry> {
    let entries = folders.iter().flat_map(fs::read_dir).flatten().flatten();
    entries.filter(|entry| entry.path().extension().is_some_and(|extension| extension == "conf"))
}

/// The settings of `invocation`, with paths in the same form as those of the running member.
fn config_of(mut invocation: Invocation) -> Result<Config, String> {
    invocation.translate_config_file()?;
    let mut config = match config::from_command_line(&invocation.flags, &invocation.variables) {
        Ok(config::Outcome::Serve(config, _)) => *config,
        Ok(_) => return Err("the flags ask for the help or the version".to_owned()),
        Err((refusal, _)) => return Err(refusal.to_string()),
    };
    invocation.translate_files(&mut config);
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
    fn only_a_unit_that_starts_the_server_directly_is_compared() {
        for (command, expected) in [
            ("/usr/bin/etcd", Ok(0)),
            ("/missing/etcd", Ok(1)),
            ("/bin/sh -c etcd", Err("it runs \"/bin/sh\"".to_owned())),
            ("/usr/bin/etcd --name %m", Err("it has a specifier such as %m".to_owned())),
        ] {
            let (mut service, mut report) = (Service::default(), Report::default());
            service.apply(&format!("[Service]\nExecStart={command}"), "host");
            let checked = check_program(&service, "/bin/etcd", &mut report);
            assert_eq!(checked.map(|()| report.findings.len()), expected, "{command}");
        }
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
