//! `auth`: enables, disables and shows authentication.

use cli::command::{Arg, Call, Command, Group, utf8};
use cli::failure::Outcome;
use proto::Rejected;
use proto::etcdserverpb as pb;

use super::auth_file::{APPLY, EXPORT};
use super::auth_init::INIT;
use super::client::Client;
use super::global;
use super::print::{AuthOutput, Output, print};
use super::unattended::ROOT;
use super::why::WHY;

pub(crate) static AUTH: Command = Command {
    name: "auth",
    short: "Turn authentication on or off, and apply or explain permissions",
    group: Group::Authentication,
    commands: &[&APPLY, &DISABLE, &ENABLE, &EXPORT, &INIT, &STATUS, &WHY, &ABBREVIATION],
    ..Command::EMPTY
};

/// etcdctl accepts this abbreviation, which `export` would make ambiguous.
static ABBREVIATION: Command = Command { name: "e", hidden: true, ..ENABLE };

static ENABLE: Command = Command {
    name: "enable",
    short: "Require clients to log in",
    long: "Require clients to log in.\n\n\
           The user root must exist. If it lacks the role root, the role is created and\n\
           granted.",
    example: "{tool} user add root\n{tool} auth enable",
    run: Some(|call| Box::pin(enable(call))),
    ..Command::EMPTY
};

static DISABLE: Command = Command {
    name: "disable",
    short: "Allow every request without a login",
    example: "{tool} auth disable --user root",
    run: Some(|call| Box::pin(disable(call))),
    ..Command::EMPTY
};

static STATUS: Command = Command {
    name: "status",
    short: "Show whether authentication is on",
    example: "{tool} auth status",
    run: Some(|call| Box::pin(status(call))),
    ..Command::EMPTY
};

async fn connect(call: &mut Call, name: &str) -> Outcome<Client> {
    let [] = call.exactly(format!("auth {name} command does not accept any arguments"))?;
    global::connect(call).await
}

async fn enable(call: &mut Call) -> Outcome {
    let client = connect(call, "enable").await?;
    let enable = async || {
        let request = pb::AuthEnableRequest {};
        client.send(&rpc::auth::AUTH_ENABLE, &request).await
    };
    match enable().await {
        Err(error) if Rejected::RootRoleNotExist.is(error.message()) => {
            // As etcdctl does, create the root role, grant it to the root user and try again.
            let request = pb::AuthRoleAddRequest { name: ROOT.to_owned() };
            client.send(&rpc::auth::ROLE_ADD, &request).await?;
            let request =
                pb::AuthUserGrantRoleRequest { user: ROOT.to_owned(), role: ROOT.to_owned() };
            client.send(&rpc::auth::USER_GRANT_ROLE, &request).await?;
            enable().await?;
        }
        response => drop(response?),
    }
    print(b"Authentication Enabled\n")
}

async fn disable(call: &mut Call) -> Outcome {
    let client = connect(call, "disable").await?;
    client.send(&rpc::auth::AUTH_DISABLE, &pb::AuthDisableRequest {}).await?;
    print(b"Authentication Disabled\n")
}

async fn status(call: &mut Call) -> Outcome {
    let client = connect(call, "status").await?;
    let request = pb::AuthStatusRequest {};
    // etcd's client does not retry this request, although it is read-only.
    let response = client.send(&rpc::auth::AUTH_STATUS, &request).await?;
    global::printer(call).print(&Output::Auth(AuthOutput::Status(response)))
}

/// The name of a user or a role, which must be the only argument. `kind` is `user` or `role`.
pub(super) fn name(call: &Call, kind: &str) -> Outcome<String> {
    let command = call.command.name;
    let [name] =
        call.exactly(format!("{kind} {command} command requires {kind} name as its argument"))?;
    utf8(name)
}

/// Prints the confirmation of a changed user or role. The response consists only of `header`.
pub(super) fn confirm(
    call: &Call,
    line: impl Into<Arg>,
    header: Option<pb::ResponseHeader>,
) -> Outcome {
    global::printer(call).print(&Output::Auth(AuthOutput::Done { line: line.into(), header }))
}
