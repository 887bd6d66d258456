//! `user`: manages users, their passwords and their roles.
//!
//! *Invariants.* As in etcdctl, these commands wait for a connected member without a timeout.

use cli::command::{Call, Command, Group, utf8};
use cli::failure::{Outcome, bad_args};
use cli::flag::Flag;
use proto::authpb::UserAddOptions;
use proto::etcdserverpb as pb;

use super::auth::{confirm, name};
use super::client::Client;
use super::global;
use super::print::{AuthOutput, Output, print};
use super::{common_passwords, secret};

pub(crate) static USER: Command = Command {
    name: "user",
    short: "Manage users, their passwords and their roles",
    group: Group::Authentication,
    commands: &[&ADD, &DELETE, &GET, &GRANT_ROLE, &LIST, &PASSWD, &REVOKE_ROLE],
    ..Command::EMPTY
};

static ADD: Command = Command {
    name: "add",
    usage: "<user name>[:password] [options]",
    short: "Create a user",
    example: "{tool} user add alice\n{tool} user add alice --interactive=false < password.txt",
    flags: &[
        Flag::bool("interactive", "Prompt for the password; false reads it from stdin").or("true"),
        Flag::text(
            "new-user-password",
            "",
            "The password; other local users may see it in the process list",
        ),
        Flag::bool("no-password", "Create a user who can log in only with a client certificate"),
    ],
    run: Some(|call| Box::pin(add(call))),
    ..Command::EMPTY
};

static DELETE: Command = Command {
    name: "delete",
    usage: "<user name>",
    short: "Delete a user",
    example: "{tool} user delete alice",
    run: Some(|call| Box::pin(delete(call))),
    ..Command::EMPTY
};

static GET: Command = Command {
    name: "get",
    usage: "<user name> [options]",
    short: "Show a user's roles",
    example: "{tool} user get alice --detail",
    flags: &[Flag::bool("detail", "Also show each role's permissions")],
    run: Some(|call| Box::pin(get(call))),
    ..Command::EMPTY
};

static LIST: Command = Command {
    name: "list",
    short: "List the names of all users",
    run: Some(|call| Box::pin(list(call))),
    ..Command::EMPTY
};

static PASSWD: Command = Command {
    name: "passwd",
    usage: "<user name> [options]",
    short: "Change a user's password",
    example: "{tool} user passwd alice",
    flags: &[
        Flag::bool("interactive", "Prompt for the password; false reads it from stdin").or("true")
    ],
    run: Some(|call| Box::pin(passwd(call))),
    ..Command::EMPTY
};

static GRANT_ROLE: Command = Command {
    name: "grant-role",
    usage: "<user name> <role name>",
    short: "Give a user a role",
    example: "{tool} user grant-role alice reader",
    run: Some(|call| Box::pin(grant_role(call))),
    ..Command::EMPTY
};

static REVOKE_ROLE: Command = Command {
    name: "revoke-role",
    usage: "<user name> <role name>",
    short: "Take a role from a user",
    example: "{tool} user revoke-role alice reader",
    run: Some(|call| Box::pin(revoke_role(call))),
    ..Command::EMPTY
};

/// The two arguments: a user name and a role name. `reason` is the error for any other number.
fn pair(call: &Call, reason: &str) -> Outcome<(String, String)> {
    let [user, role] = call.exactly(reason)?;
    Ok((utf8(user)?, utf8(role)?))
}

/// Prompts for the password, or reads it from stdin with `--interactive=false`.
fn new_password(call: &Call, user: &str) -> Outcome<String> {
    if call.values.bool("interactive") { secret::prompt(user) } else { secret::line() }
}

/// Connects after [`new_password`]. The next line of stdin may be the password for the login.
async fn connect_after_password(call: &mut Call) -> Outcome<Client> {
    let settings = global::settings(call)?;
    if !call.values.bool("interactive") {
        cli::password::reject_more_lines()?;
    }
    global::reach(&settings).await
}

/// The name for `user add`, and the password if the command line gives it. With a password flag,
/// the entire argument is the name.
fn new_user(call: &Call) -> Outcome<(String, Option<String>)> {
    let name = name(call, "user")?;
    let given = call.values.text("new-user-password");
    let has_password = call.values.changed("new-user-password");
    match (call.values.bool("no-password"), name.split_once(':')) {
        (true, _) if !given.is_empty() => {
            Err(bad_args("--no-password and --new-user-password contradict each other; omit one"))
        }
        (true, _) => Ok((name, Some(String::new()))),
        _ if has_password => Ok((name, Some(given.to_owned()))),
        (_, Some(("", _))) => Err(bad_args("empty user name is not allowed")),
        (_, Some((_, rest))) if rest.starts_with("//") => Err(bad_args(
            "the argument may be a URI or NAME:PASSWORD; add --no-password or --new-user-password",
        )),
        (_, Some((name, password))) => Ok((name.to_owned(), Some(password.to_owned()))),
        (_, None) => Ok((name, None)),
    }
}

async fn add(call: &mut Call) -> Outcome {
    let (name, given) = new_user(call)?;
    let is_given = given.is_some();
    let password = given.map_or_else(|| new_password(call, &name), Ok)?;
    let no_password = call.values.bool("no-password");
    // etcd's tests create users with an empty password.
    if password.is_empty() && !no_password && !cli::tool::is_etcd_link() {
        return Err(bad_args("empty password; for a user without one, add --no-password"));
    }
    let client = match is_given {
        true => global::connect_unbounded(call).await?,
        false => connect_after_password(call).await?,
    };
    let options = Some(UserAddOptions { no_password });
    let request = pb::AuthUserAddRequest { name, password, options, ..Default::default() };
    let header = client.send(&rpc::auth::USER_ADD, &request).await?.header;
    let line = format!("User {} created", request.name);
    common_passwords::warn(&request.name, &request.password);
    confirm(call, line, header)
}

async fn delete(call: &mut Call) -> Outcome {
    let name = name(call, "user")?;
    let client = global::connect_unbounded(call).await?;
    let request = pb::AuthUserDeleteRequest { name };
    let header = client.send(&rpc::auth::USER_DELETE, &request).await?.header;
    confirm(call, format!("User {} deleted", request.name), header)
}

async fn get(call: &mut Call) -> Outcome {
    let name = name(call, "user")?;
    let client = global::connect_unbounded(call).await?;
    let request = pb::AuthUserGetRequest { name };
    let response = client.send_repeatable(&rpc::auth::USER_GET, &request).await?;
    let name = request.name;
    if !call.values.bool("detail") {
        return global::printer(call).print(&Output::Auth(AuthOutput::User { name, response }));
    }
    // As in etcdctl, only the roles use `--write-out`; the lines between them are plain text.
    print(format!("User: {name}\n").as_bytes())?;
    for name in response.roles {
        print(b"\n")?;
        let request = pb::AuthRoleGetRequest { role: name };
        let response = client.send_repeatable(&rpc::auth::ROLE_GET, &request).await?;
        global::printer(call)
            .print(&Output::Auth(AuthOutput::Role { name: request.role, response }))?;
    }
    Ok(())
}

async fn list(call: &mut Call) -> Outcome {
    let [] = call.exactly("user list command requires no arguments")?;
    let client = global::connect_unbounded(call).await?;
    let request = pb::AuthUserListRequest {};
    let response = client.send_repeatable(&rpc::auth::USER_LIST, &request).await?;
    global::printer(call).print(&Output::Auth(AuthOutput::Users(response)))
}

async fn passwd(call: &mut Call) -> Outcome {
    let name = name(call, "user")?;
    let password = new_password(call, &name)?;
    if password.is_empty() {
        return Err(bad_args("empty password; write the new password on the first line of stdin"));
    }
    let client = connect_after_password(call).await?;
    let request = pb::AuthUserChangePasswordRequest { name, password, ..Default::default() };
    let header = client.send(&rpc::auth::USER_CHANGE_PASSWORD, &request).await?.header;
    common_passwords::warn(&request.name, &request.password);
    confirm(call, "Password updated", header)
}

async fn grant_role(call: &mut Call) -> Outcome {
    let reason = "user grant command requires user name and role name as its argument";
    let (user, role) = pair(call, reason)?;
    let client = global::connect_unbounded(call).await?;
    let request = pb::AuthUserGrantRoleRequest { user, role };
    let header = client.send(&rpc::auth::USER_GRANT_ROLE, &request).await?.header;
    let line = format!("Role {} is granted to user {}", request.role, request.user);
    confirm(call, line, header)
}

async fn revoke_role(call: &mut Call) -> Outcome {
    let reason = "user revoke-role requires user name and role name as its argument";
    let (name, role) = pair(call, reason)?;
    let client = global::connect_unbounded(call).await?;
    let request = pb::AuthUserRevokeRoleRequest { name, role };
    let header = client.send(&rpc::auth::USER_REVOKE_ROLE, &request).await?.header;
    let line = format!("Role {} is revoked from user {}", request.role, request.name);
    confirm(call, line, header)
}
