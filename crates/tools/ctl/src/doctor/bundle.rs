//! Writes the archive for a bug report.
//!
//! *Invariants.* The archive has only what is listed here. A metric is included only if all its
//! labels are known to be harmless, so a new label cannot leak a key or a user.

use std::fs::File;
use std::io;
use std::os::unix::fs::OpenOptionsExt as _;

use base::go;
use cli::failure::{self, Failure, Outcome};
use diagnosis::metrics::Sample;
use diagnosis::{Observed, Summary, diagnose};
use flate2::Compression;
use flate2::write::GzEncoder;
use futures_util::future::join_all;
use platform::clock::since_epoch;
use tokio::time::{Instant, timeout_at};

use crate::cluster::findings::Invocation;
use crate::cluster::render;
use crate::collect::metrics::fetch_all;
use crate::global::Settings;

const LABELS: &str = "API From Local Remote To Type action activity alarm_type cluster_version \
                      code directory grpc_code grpc_method grpc_service grpc_type le level name \
                      op priority quantile server_go_version server_id server_version stage status \
                      success timeline type version witness";

fn cannot_write(path: &str, error: &io::Error) -> Failure {
    let cause = go::error_text(error);
    failure::bad_args(format!("cannot write {path}: {cause}; name a new file in --bundle"))
}

/// Creates the file, which must not exist.
pub(super) fn create(path: &str) -> Outcome<File> {
    let file = File::options().write(true).create_new(true).mode(0o600).open(path);
    file.map_err(|error| cannot_write(path, &error))
}

/// The IDs and the harmless metrics of the members that answer.
pub(super) async fn metrics(
    settings: &Settings,
    members: &[Observed],
    deadline: Instant,
) -> Vec<(u64, String)> {
    let read = async |member: &Observed| {
        let all = async { fetch_all(&settings.tls, member.metrics_endpoint()?).await.ok() };
        let all = timeout_at(deadline, all).await.ok().flatten();
        (member.id(), harmless(all.as_ref().map_or(member.metrics().0, |all| &all.metrics)))
    };
    join_all(members.iter().filter(|it| !it.metrics().0.is_empty()).map(read)).await
}

fn harmless(metrics: &str) -> String {
    let allowed: Vec<_> = LABELS.split(' ').collect();
    let is_harmless = |it: Sample<'_>| it.labels.iter().all(|(name, _)| allowed.contains(name));
    let lines = metrics.split_inclusive('\n');
    lines.filter(|line| Sample::parse(line.trim_end()).is_some_and(is_harmless)).collect()
}

pub(super) fn write(
    file: File,
    path: &str,
    summary: &Summary,
    metrics: &[(u64, String)],
) -> Outcome {
    let (diagnosis, anonymous) = (diagnose(summary), Invocation::default());
    let mut files = vec![
        ("version.txt".to_owned(), format!("quorate {}\n", env!("CARGO_PKG_VERSION"))),
        ("report.txt".to_owned(), render::table(summary, &diagnosis, &anonymous)),
        ("report.json".to_owned(), render::json(summary, &diagnosis, &anonymous)),
    ];
    files.extend(metrics.iter().map(|(id, text)| (format!("metrics-{id:x}.txt"), text.clone())));
    let largest = summary.inspection.largest_prefix.iter();
    files.extend(largest.map(|text| ("keys.txt".to_owned(), format!("{text}\n"))));
    archive(file, &files).map_err(|error| cannot_write(path, &error))?;
    cli::output::report(format!("Wrote {path}. It has the members' names and addresses."));
    Ok(())
}

fn archive(file: File, files: &[(String, String)]) -> io::Result<()> {
    let mut archive = tar::Builder::new(GzEncoder::new(file, Compression::default()));
    for (name, text) in files {
        let mut header = tar::Header::new_ustar();
        header.set_size(text.len() as u64);
        header.set_mode(0o644);
        header.set_mtime(since_epoch().as_secs());
        archive.append_data(&mut header, format!("doctor/{name}"), text.as_bytes())?;
    }
    archive.into_inner()?.finish().map(drop)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn metrics_that_name_keys_or_users_are_left_out() {
        let public = "a 1\nb{To=\"1f\",le=\"+Inf\"} 2\n";
        let private = "quorate_prefix_keys{prefix=\"/a\"} 1\nc{type=\"read\",user=\"ann\"} 1\n";
        assert_eq!(harmless(&format!("{private}{public}")), public);
    }
}
