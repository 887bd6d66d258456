//! `list`: shows when the certificates in any files and directories expire.

use std::path::{Path, PathBuf};

use base::time::Timestamp;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use cli::command::{Call, Command};
use cli::failure::{ERROR, Failure, Outcome, fail};
use cli::output::{SIMPLE_OR_JSON, print_line, wants_json};
use net::tls::Expiry;
use serde_json::{Value, json};

use crate::directory::{entries, failed, read};
use crate::{DAY_SECONDS, DIR, arguments};

/// The files of a directory that must contain a certificate.
const CERTIFICATE_EXTENSIONS: [&str; 2] = ["crt", "cert"];

/// The files of a directory that may contain one.
const OTHER_EXTENSIONS: [&str; 4] = ["pem", "cer", "conf", "kubeconfig"];

/// The keys of a kubeconfig file whose values are PEM files in base64.
const EMBEDDED: [&str; 2] = ["certificate-authority-data:", "client-certificate-data:"];

pub(crate) static LIST: Command = Command {
    name: "list",
    usage: "[PATH...]",
    short: "Show when certificates expire, the earliest first",
    long: "\
Show when the certificates in --dir, or in the given files and directories, expire.

The command reads PEM and kubeconfig files of any tool. Below a directory, it reads the files that
end in .crt, .cert, .cer, .pem, .conf or .kubeconfig. The status is \"expiring\" in the last 30
days, and \"future\" before the certificate is valid, which usually means that a clock is wrong.
The exit code is 1 if a file cannot be read or no certificate is found.",
    example: "{tool} list\n# The files of kubeadm\n{tool} list /etc/kubernetes",
    flags: &[SIMPLE_OR_JSON],
    run: Some(|call| Box::pin(async { list(call) })),
    ..Command::EMPTY
};

type Row = (Expiry, PathBuf);

fn list(call: &Call) -> Outcome {
    let render = if wants_json(&call.values)? { as_json } else { as_table };
    let mut paths = arguments(call);
    if paths.is_empty() {
        paths.push(call.values.text(DIR.name).to_owned());
    }
    let (mut rows, mut errors) = (Vec::new(), String::new());
    for path in paths.iter().map(Path::new) {
        let before = (rows.len(), errors.len());
        collect(path, &mut rows, &mut errors);
        if before == (rows.len(), errors.len()) {
            errors += &no_certificate(path).text;
        }
    }
    rows.sort();
    rows.dedup();
    if !rows.is_empty() {
        print_line(render(&rows, base::time::from_unix(platform::clock::since_epoch())))?;
    }
    if errors.is_empty() { Ok(()) } else { Err(Failure { code: ERROR, text: errors }) }
}

/// Reads a file or a tree. An unreadable file does not hide the others.
fn collect(path: &Path, rows: &mut Vec<Row>, errors: &mut String) {
    let outcome = if path.is_dir() {
        entries(path).map(|all| {
            all.iter().filter(|it| is_searched(it)).for_each(|it| collect(it, rows, errors));
        })
    } else {
        certificates(path).map(|all| rows.extend(all.into_iter().map(|it| (it, path.to_owned()))))
    };
    errors.extend(outcome.err().map(|failure| failure.text));
}

/// Links to directories are skipped because they may form a cycle, and pipes because they block.
fn is_searched(path: &Path) -> bool {
    match path.metadata() {
        Ok(found) if !found.is_file() => found.is_dir() && !path.is_symlink(),
        _ => has_extension(path, &CERTIFICATE_EXTENSIONS) || has_extension(path, &OTHER_EXTENSIONS),
    }
}

fn has_extension(path: &Path, extensions: &[&str]) -> bool {
    path.extension().is_some_and(|found| extensions.iter().any(|it| found == *it))
}

fn certificates(path: &Path) -> Outcome<Vec<Expiry>> {
    let bytes = read(path).map_err(|error| failed("read", path, &error))?;
    let malformed = || fail(format!("{} has a malformed certificate; replace it", path.display()));
    let mut all = Expiry::of_pem(&bytes).map_err(|_| malformed())?;
    for line in String::from_utf8_lossy(&bytes).lines().map(str::trim) {
        if let Some(value) = EMBEDDED.iter().find_map(|key| line.strip_prefix(key)) {
            let pem = STANDARD.decode(value.trim_matches([' ', '"', '\''])).ok();
            all.extend(pem.and_then(|pem| Expiry::of_pem(&pem).ok()).ok_or_else(malformed)?);
        }
    }
    if all.is_empty() && has_extension(path, &CERTIFICATE_EXTENSIONS) {
        return Err(no_certificate(path));
    }
    Ok(all)
}

fn no_certificate(path: &Path) -> Failure {
    fail(format!("{} contains no PEM certificate; check the path and the format", path.display()))
}

fn status(expiry: &Expiry, now: Timestamp) -> &'static str {
    match expiry.seconds_left(now) {
        ..0 => "expired",
        left if left.unsigned_abs() > expiry.lifetime.as_secs() => "future",
        _ if expiry.is_due(now) => "expiring",
        _ => "ok",
    }
}

fn days_left(expiry: &Expiry, now: Timestamp) -> i64 {
    expiry.seconds_left(now).div_euclid(DAY_SECONDS)
}

fn as_json(rows: &[Row], now: Timestamp) -> String {
    let row = |(expiry, path): &Row| {
        json!({
            "file": path.display().to_string(),
            "subject": expiry.subject,
            "serial": expiry.serial,
            "isCA": expiry.is_ca,
            "notAfter": format!("{:.0}", expiry.not_after),
            "daysLeft": days_left(expiry, now),
            "status": status(expiry, now),
        })
    };
    Value::from_iter(rows.iter().map(row)).to_string()
}

fn as_table(rows: &[Row], now: Timestamp) -> String {
    let mut lines = vec![["EXPIRES", "DAYS", "STATUS", "FILE", "SUBJECT"].map(str::to_owned)];
    lines.extend(rows.iter().map(|(expiry, path)| {
        [
            format!("{:.0}", expiry.not_after),
            days_left(expiry, now).to_string(),
            status(expiry, now).to_owned(),
            path.display().to_string(),
            expiry.subject.clone(),
        ]
    }));
    let width = lines.iter().map(|[.., file, _]| file.chars().count()).max().unwrap_or_default();
    let lines = lines.iter().map(|[end, days, status, file, subject]| {
        format!("{end:20}  {days:>5}  {status:8}  {file:width$}  {subject}")
            .replace(char::is_control, "?")
    });
    Vec::from_iter(lines).join("\n")
}
