//! Checks that `--auto-join` could reach a voter's client port, and act as root there.

use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::sync::Arc;
use std::time::{Duration, Instant};

use config::{AutoJoin, Config};
use discovery::auto_join::Admin;
use grpc::blocking;
use member::Member;
use node::requests::Rejected;
use node::start::Failure;
use process::tls::Tls;
use store::auth::{Auth, ROOT};

use super::ledger::{Obstacle, Verdict};
use crate::access::auth::Authenticator;
use crate::features::overview_state::obstacles::is_pipe;

/// For how long a success stands while its inputs are unchanged. A trial may leave a line in
/// another member's audit log.
const SUCCESS_TIME: Duration = Duration::from_secs(300);

/// The same for a failure, whose cause may be on the other member.
const FAILURE_TIME: Duration = Duration::from_secs(5);

/// What a trial depends on, apart from the certificates and the other members' settings.
#[derive(PartialEq, Eq)]
struct Inputs {
    flags: AutoJoin,
    endpoints: Vec<String>,
    /// The revision of the users, if authentication is on.
    auth: Option<u64>,
    /// The inode of the password file, and the time of its last change.
    file: Option<(u64, i64, i64)>,
}

/// The last trial, and until when its verdict stands.
#[derive(Default)]
pub(super) struct Memory(Option<(Inputs, Verdict, Instant)>);

impl Memory {
    /// `endpoints` is empty if the member would not get as far as a request.
    pub(super) async fn rehearse(
        &mut self,
        next: &Config,
        tls: &Arc<Tls>,
        member: &Member,
        auth: &Authenticator,
        endpoints: Vec<String>,
    ) -> Verdict {
        if endpoints.is_empty() {
            return Verdict::Clear;
        }
        let path = next.auto_join.password_file.clone();
        let Ok((is_pipe, file)) = blocking(move || (is_pipe(&path), fs::metadata(&path))).await
        else {
            return Verdict::Unknown;
        };
        let inputs = Inputs {
            flags: next.auto_join.clone(),
            endpoints,
            auth: member
                .store()
                .auth()
                .read(|it| (it.is_enabled() && !is_pipe).then(|| it.revision())),
            file: file.ok().map(|it| (it.ino(), it.ctime(), it.ctime_nsec())),
        };
        if let Some((known, verdict, until)) = &self.0
            && *known == inputs
            && Instant::now() < *until
        {
            return verdict.clone();
        }
        let verdict = try_all(next, tls, member, auth, &inputs).await;
        let time = if verdict == Verdict::Clear { SUCCESS_TIME } else { FAILURE_TIME };
        self.0 = Some((inputs, verdict.clone(), Instant::now() + time));
        verdict
    }
}

/// Tries the client URLs in turn, as a join does.
async fn try_all(
    next: &Config,
    tls: &Arc<Tls>,
    member: &Member,
    auth: &Authenticator,
    inputs: &Inputs,
) -> Verdict {
    let tls = Arc::clone(tls);
    // TLS files that do not load are an obstacle to any start, and are reported as that.
    let Ok(Ok(dialer)) = blocking(move || tls.dial_clients(&["h2"])).await else {
        return Verdict::Unknown;
    };
    let (mut refusal, mut silence) = (None, String::new());
    for endpoint in &inputs.endpoints {
        let check = |user, password| check_root(member, auth, user, password);
        match Admin::rehearse(next, dialer.clone(), endpoint, inputs.auth.map(|_| check)).await {
            Ok(()) => return Verdict::Clear,
            Err(Failure::Unavailable(error)) => silence = format!("{endpoint}: {error}"),
            Err(failure) => refusal = Some(failure.to_string()),
        }
    }
    match refusal {
        Some(error) => Verdict::Blocked(refused(&next.auto_join.password_file, error)),
        // Without a leader, the other voters are probably down.
        None if member.status().leader == base::MemberId::NONE => Verdict::Unknown,
        None => Verdict::Suspected(Obstacle {
            error: silence,
            ..Obstacle::new(
                "--auto-join could not bring it back on an empty disk, because it reaches no other \
                 voter at its client URL",
                "check the other voters' --advertise-client-urls, the firewall, and this member's \
                 --trusted-ca-file and --client-cert-file or --cert-file; its log has the error",
            )
        }),
    }
}

/// Checks a login against the replicated users. Results of the slow hash are cached.
async fn check_root(
    member: &Member,
    auth: &Authenticator,
    user: String,
    password: String,
) -> Result<(), Rejected> {
    let read = |it: &Auth| Some((it.password(&user).ok()?.0, it.roles_of(&user).ok()?));
    let (stored, roles) = member.store().auth().read(read).ok_or(Rejected::AuthFailed)?;
    if !auth.is_password(password, stored).await {
        return Err(Rejected::AuthFailed);
    }
    if roles.iter().any(|role| role == ROOT) { Ok(()) } else { Err(Rejected::PermissionDenied) }
}

fn refused(path: &str, error: String) -> Obstacle {
    let public =
        if path.is_empty() { error.clone() } else { error.replace(&format!(" {path}:"), ":") };
    let finding = format!("--auto-join could not log in after the loss of its disk: {public}");
    let remedy = "give the member a login with the role root; it reads a changed \
                  --auto-join-password-file without a restart";
    Obstacle { error, ..Obstacle::new(finding, remedy) }
}
