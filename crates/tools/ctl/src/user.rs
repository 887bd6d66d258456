//! `user`: manages users, their passwords and their roles.
//!
//! *Invariants.* As in etcdctl, these commands wait for a connected member without a timeout.

use cli::command::{Call, Command, Group, utf8};
use cli::failure::{Outcome, bad_args};
use cli::flag::Flag;
use proto::authpb::UserAddOptions;
use proto::etcdserverpb as pb;

use super::auth::{confirm, name};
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
    if call.values.bool("interactive") { secret::prompt(user) } else { secret::word() }
}

/// Builds the request of `user add`. The password flags take precedence over `name:password`.
fn new_user(call: &Call) -> Outcome<pb::AuthUserAddRequest> {
    let name = name(call, "user")?;
    let given = call.values.text("new-user-password");
    let no_password = call.values.bool("no-password");
    let (name, password) = if no_password {
        (name, String::new())
    } else if !given.is_empty() {
        (name, given.to_owned())
    } else if let Some((name, password)) = name.split_once(':') {
        if name.is_empty() {
            return Err(bad_args("empty user name is not allowed"));
        }
        (name.to_owned(), password.to_owned())
    } else {
        let password = new_password(call, &name)?;
        (name, password)
    };
    let options = Some(UserAddOptions { no_password });
    Ok(pb::AuthUserAddRequest { name, password, options, ..Default::default() })
}

async fn add(call: &mut Call) -> Outcome {
    let request = new_user(call)?;
    let client = global::connect_unbounded(call).await?;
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
    let client = global::connect_unbounded(call).await?;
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
