//! `auth init`: creates the user root and enables authentication, in one repeatable command.
//!
//! *Invariants.* The command changes nothing while authentication is on. When it succeeds,
//! authentication is on and root can log in with the given password.

use cli::command::{Call, Command};
use cli::failure::{Outcome, bad_args};
use proto::Rejected;
use proto::etcdserverpb as pb;
use rpc::Credentials;

use super::client::{Client, RequestError};
use super::common_passwords;
use super::global::Settings;
use super::print::print;
use super::unattended::{self, Obstacle, PASSWORD_FILE, ROOT, Retries, WAIT};

pub(crate) static INIT: Command = Command {
    name: "init",
    short: "Create the user root and turn authentication on",
    long: "Create the user root with the given password, and turn authentication on.\n\n\
           The command waits for the cluster and is safe to repeat. If authentication is\n\
           already on, it only checks the password. If authentication is off and root\n\
           exists, the command replaces the password of root.",
    example: "{tool} auth init --password-file /run/secrets/root",
    flags: &[PASSWORD_FILE, WAIT],
    run: Some(|call| Box::pin(run(call))),
    ..Command::EMPTY
};

async fn run(call: &mut Call) -> Outcome {
    let [] = call.exactly("auth init command does not accept any arguments")?;
    let (settings, file) = unattended::settings_and_file(call)?;
    let password = match &settings.credentials {
        Some(Credentials::Password { user, .. }) if user != ROOT => {
            return Err(bad_args(format!("auth init is for root, but --user names {user:?}")));
        }
        Some(Credentials::Password { password, .. }) if !password.is_empty() => password,
        _ => return Err(bad_args("auth init needs the password of root; set --password-file")),
    };
    // A file that sets no password may still hold the one that root has.
    let ambiguity = file.and_then(|file| file.to_set().err());
    let refusal = ambiguity.map(|reason| unattended::unusable(call, reason).reason().to_owned());
    common_passwords::warn(ROOT, password);
    let mut retries = Retries::new(call);
    loop {
        match attempt(&settings, password, refusal.as_deref()).await {
            Ok(()) => return print(b"Authentication Enabled\n"),
            Err(obstacle) => retries.pause(&settings, obstacle).await?,
        }
    }
}

/// `refusal` is the reason why `password` may only be checked, not set.
async fn attempt(
    settings: &Settings,
    password: &str,
    refusal: Option<&str>,
) -> Result<(), Obstacle> {
    // The login verifies the password if authentication is on, and succeeds if it is off.
    let client = unattended::connect(settings, &settings.endpoints).await?;
    let status = client.send_repeatable(&rpc::auth::AUTH_STATUS, &pb::AuthStatusRequest {}).await?;
    if !status.enabled {
        if let Some(reason) = refusal {
            return Err(Obstacle::Permanent(reason.to_owned()));
        }
        create_root(&client, password).await?;
        client.send(&rpc::auth::AUTH_ENABLE, &pb::AuthEnableRequest {}).await?;
    }
    Ok(client.log_in().await?)
}

/// Creates the user and the role, either of which an interrupted attempt may have left behind.
async fn create_root(client: &Client, password: &str) -> Result<(), RequestError> {
    let (name, password) = (ROOT.to_owned(), password.to_owned());
    let user = pb::AuthUserAddRequest { name, password, ..Default::default() };
    match client.send(&rpc::auth::USER_ADD, &user).await {
        Err(error) if Rejected::UserAlreadyExist.is(error.message()) => {
            let (name, password) = (user.name, user.password);
            let change = pb::AuthUserChangePasswordRequest { name, password, ..Default::default() };
            client.send(&rpc::auth::USER_CHANGE_PASSWORD, &change).await?;
            cli::output::report("The user root already existed, so its password was replaced.");
        }
        response => drop(response?),
    }
    let role = pb::AuthRoleAddRequest { name: ROOT.to_owned() };
    match client.send(&rpc::auth::ROLE_ADD, &role).await {
        Err(error) if Rejected::RoleAlreadyExist.is(error.message()) => {}
        response => drop(response?),
    }
    let grant = pb::AuthUserGrantRoleRequest { user: ROOT.to_owned(), role: ROOT.to_owned() };
    client.send(&rpc::auth::USER_GRANT_ROLE, &grant).await.map(drop)
}
