//! `auth export` and `auth apply`: users and roles as a file.
//!
//! *Invariants.* A file never holds a password. The password of an existing user never changes.
//! Root and the caller are never deleted, and never lose the role root.
//!
//! *Absent.* Atomicity, because the API changes one permission at a time. [`steps`] orders them.

mod format;
mod steps;

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use cli::command::{Args, Call, Command};
use cli::failure::{self, Failure, Outcome, fail};
use cli::flag::Flag;
use cli::output::{Buffered, Format, print, print_line, unsupported};
use explore::Cluster as _;
use platform::password::Password;
use proto::authpb::{Permission, UserAddOptions};
use proto::etcdserverpb as pb;
use rpc::auth;

use crate::explore::{as_error, text};
use crate::plan::confirm::{self, DRY_RUN, EXIT_CODE, YES};
use crate::unattended::ROOT;
use crate::{RequestError, Requester, common_passwords};
use steps::{Access, State, Step};

pub(crate) static EXPORT: Command = Command {
    name: "export",
    short: "Print all users and roles as a file for auth apply",
    example: "{tool} auth export > access.yaml",
    args: Args::AtMost(0),
    run: Some(|call| Box::pin(export(call))),
    ..Command::EMPTY
};

pub(crate) static APPLY: Command = Command {
    name: "apply",
    usage: "<file>",
    short: "Make users and roles equal to a file",
    long: "Give the users in a file exactly their roles, and its roles exactly their permissions.\n\
           auth export prints such a file. The changes are listed, and are made after you\n\
           confirm them. It is safe to repeat the command.\n\n\
           A new user gets the password in its passwordFile, or else none. The exit code is 3\n\
           for an unreadable or invalid file, and 2 or higher after another error.",
    example: "{tool} auth apply access.yaml --exit-code\n\
              {tool} auth apply access.yaml --prune --yes",
    flags: &[
        DRY_RUN,
        EXIT_CODE,
        Flag::bool("prune", "Delete the users and roles that the file lacks"),
        YES,
    ],
    run: Some(|call| Box::pin(async { apply(call).await.map_err(as_error)? })),
    ..Command::EMPTY
};

async fn connect(call: &mut Call) -> Outcome<Requester> {
    let cluster = Requester::connect(call, explore::RESPONSE_BYTES_MAX).await?;
    match Format::of(&call.values)? {
        Format::Simple => Ok(cluster),
        _ => Err(unsupported(call.values.text("write-out"))),
    }
}

async fn export(call: &mut Call) -> Outcome {
    print(format::write(&read(&connect(call).await?).await?).as_bytes())
}

async fn read(cluster: &Requester) -> Outcome<State> {
    let mut state = State::default();
    let roles = cluster.read(&auth::ROLE_LIST, &pb::AuthRoleListRequest {}).await?.roles;
    for role in roles.into_iter().filter(|role| role != ROOT) {
        let request = pb::AuthRoleGetRequest { role };
        let permissions = cluster.read(&auth::ROLE_GET, &request).await?.perm;
        state.add_role(request.role, permissions);
    }
    for name in cluster.read(&auth::USER_LIST, &pb::AuthUserListRequest {}).await?.users {
        let request = pb::AuthUserGetRequest { name };
        let roles = cluster.read(&auth::USER_GET, &request).await?.roles;
        state.users.insert(request.name, roles.into_iter().collect());
    }
    Ok(state)
}

async fn apply(call: &mut Call) -> Outcome<Outcome> {
    let [path] = call.exactly("auth apply takes one file")?;
    let path =
        str::from_utf8(path).map_err(|_| invalid("the file's name is not UTF-8"))?.to_owned();
    let (listed, password_files) = format::read(&path).map_err(invalid)?;
    let prunes = call.values.bool("prune");
    if prunes && listed == State::default() {
        return Err(invalid(format!("{path} has no users or roles, so --prune would delete all")));
    }
    let cluster = connect(call).await?;
    let before = read(&cluster).await?;
    let protected = protected(&cluster, &before).await;
    let after = wanted(&before, &listed, &protected, prunes).map_err(invalid)?;
    let (steps, interrupted) = steps::schedule(&before, &after);

    let (mut out, mut passwords) = (Buffered::default(), BTreeMap::new());
    let mut shown = Vec::from_iter(&steps);
    shown.sort_by_key(|step| step.rank());
    for step in shown {
        let mut note = "";
        if let Step::AddUser(user) = step {
            let file = password_files.get(user);
            note = match file {
                Some(_) => ", with a password",
                None if user == ROOT && call.values.text("cert").is_empty() => {
                    return Err(invalid(format!(
                        "root could never log in; give it a passwordFile in {path}, or connect \
                         with a client certificate"
                    )));
                }
                None => ", without a password, so it needs a client certificate",
            };
            // A check for drift needs no access to the passwords.
            if let Some(file) = file.filter(|_| !confirm::is_dry_run(&call.values)) {
                passwords.insert(user, password(&Path::new(&path).with_file_name(file))?);
            }
        }
        out.print(format!("{step}{note}\n"))?;
    }
    for user in interrupted.iter().map(|user| text::word(user.as_bytes())) {
        out.print(format!("interrupt user {user}: it briefly loses a right that it keeps\n"))?;
    }
    for user in protected.iter().filter(|user| prunes && !listed.users.contains_key(*user)) {
        let user = text::word(user.as_bytes());
        out.print(format!("skip user {user}: root and the caller are never deleted\n"))?;
    }
    out.finish()?;
    if !confirm::ask(&call.values, !steps.is_empty()).await? {
        return Ok(confirm::drift(&call.values, !steps.is_empty()));
    }
    // The order of the steps is safe only from the previewed state.
    if read(&cluster).await? != before {
        return Ok(Err(fail("nothing was changed: users or roles changed after the preview")));
    }
    let total = steps.len();
    for (done, step) in steps.iter().enumerate() {
        make(&cluster, step, &passwords).await.map_err(|error| {
            let made = format!("{done} of {total} changes were made before it");
            fail(format!("{step}: {error}; {made}, and it is safe to repeat the command"))
        })?;
    }
    print_line(format!("Made {total} of {total} changes.")).map(Ok)
}

fn invalid(reason: impl std::fmt::Display) -> Failure {
    Failure::new(failure::INVALID_INPUT, reason)
}

fn password(path: &Path) -> Outcome<String> {
    let path = path.to_string_lossy();
    let file = Password::read(&path).map_err(|error| base::go::error_text(&error));
    let password = file.and_then(|file| file.to_set().map(str::to_owned));
    password.map_err(|reason| invalid(format!("cannot use the passwordFile {path}: {reason}")))
}

/// The existing users that must stay able to administer the cluster. A caller whose name is unknown
/// may be any user with the role root.
async fn protected(cluster: &Requester, state: &State) -> BTreeSet<String> {
    let admins = state.users.iter().filter(|(_, roles)| roles.contains(ROOT));
    let admins = BTreeSet::from_iter(admins.map(|(user, _)| user.clone()));
    let status = cluster.read(&auth::AUTH_STATUS, &pb::AuthStatusRequest {}).await;
    let mut protected = match cluster.user().filter(|caller| admins.contains(caller)) {
        Some(caller) => BTreeSet::from([caller]),
        None if status.is_ok_and(|status| !status.enabled) => BTreeSet::new(),
        None => admins,
    };
    protected.extend(state.users.contains_key(ROOT).then(|| ROOT.to_owned()));
    protected
}

/// The state after applying `listed` to `before`.
fn wanted(
    before: &State,
    listed: &State,
    protected: &BTreeSet<String>,
    prunes: bool,
) -> Result<State, String> {
    let mut after = before.clone();
    if prunes {
        after.roles.clear();
        after.users.retain(|user, _| protected.contains(user));
    }
    after.roles.extend(listed.roles.clone());
    let exists = |role: &String| role == ROOT || after.roles.contains_key(role);
    after.users.values_mut().for_each(|roles| roles.retain(exists));
    for (user, roles) in &listed.users {
        let had_root = before.users.get(user).is_some_and(|roles| roles.contains(ROOT));
        if let Some(role) = roles.iter().find(|role| !exists(role)) {
            return Err(format!("the user {user:?} has the role {role:?}; add that to the file"));
        } else if had_root && protected.contains(user) && !roles.contains(ROOT) {
            return Err(format!(
                "the user {user:?} is root or the caller, and would lose the role root; keep that \
                 role in the file, or apply it as another user"
            ));
        }
    }
    after.users.extend(listed.users.clone());
    Ok(after)
}

async fn make(
    cluster: &Requester,
    step: &Step,
    passwords: &BTreeMap<&String, String>,
) -> Result<(), RequestError> {
    match step.clone() {
        Step::DeleteUser(name) => {
            cluster.write(&auth::USER_DELETE, &pb::AuthUserDeleteRequest { name }).await?;
        }
        Step::DeleteRole(role) => {
            cluster.write(&auth::ROLE_DELETE, &pb::AuthRoleDeleteRequest { role }).await?;
        }
        Step::AddRole(name) => {
            cluster.write(&auth::ROLE_ADD, &pb::AuthRoleAddRequest { name }).await?;
        }
        Step::AddUser(name) => {
            let password = passwords.get(&name).cloned().unwrap_or_default();
            common_passwords::warn(&name, &password);
            let options = Some(UserAddOptions { no_password: password.is_empty() });
            let request = pb::AuthUserAddRequest { name, password, options, ..Default::default() };
            cluster.write(&auth::USER_ADD, &request).await?;
        }
        Step::Hold { user, role, is_granted: true } => {
            let request = pb::AuthUserGrantRoleRequest { user, role };
            cluster.write(&auth::USER_GRANT_ROLE, &request).await?;
        }
        Step::Hold { user: name, role, .. } => {
            let request = pb::AuthUserRevokeRoleRequest { name, role };
            cluster.write(&auth::USER_REVOKE_ROLE, &request).await?;
        }
        Step::Permit { role, range: (key, range_end), to: Access::NONE, .. } => {
            let request = pb::AuthRoleRevokePermissionRequest { role, key, range_end };
            cluster.write(&auth::ROLE_REVOKE_PERMISSION, &request).await?;
        }
        Step::Permit { role: name, range: (key, range_end), to, .. } => {
            let perm = Some(Permission { perm_type: to.kind().into(), key, range_end });
            let request = pb::AuthRoleGrantPermissionRequest { name, perm };
            cluster.write(&auth::ROLE_GRANT_PERMISSION, &request).await?;
        }
    }
    Ok(())
}
