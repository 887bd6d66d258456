//! `role`: manages roles, which define the paths that users may read and write.

use cli::failure::Outcome;
use cli::output::print;
use store::v2::clean_path;

use super::command::{Call, Command, Flag};
use super::error::plain;
use super::rights::{self, Paths, Permissions, Role};

/// The error when the role name is missing.
const MISSING: &str = "Please provide a role name";

/// The flags of `grant` and `revoke`.
const PERMISSION: &[Flag] = &[
    Flag::text(&["path"], "The key; a trailing * matches every key with that prefix"),
    Flag::bool(&["read"], "The permission to read"),
    Flag::bool(&["write"], "The permission to write"),
    Flag::bool(&["readwrite", "rw"], "The permissions to read and to write"),
];

pub(super) static ROLE: Command = Command::group(
    "role",
    "Manage roles and their permissions",
    &[
        &Command::new("add", "Create a role", "<role>", |call| Box::pin(add(call))),
        &Command::new("get", "Show a role's permissions", "<role>", |call| Box::pin(get(call))),
        &Command::new("list", "List the names of all roles", "", |call| Box::pin(list(call))),
        &Command::new("remove", "Delete a role", "<role>", |call| Box::pin(remove(call))),
        &Command::new("grant", "Give a role a permission", "<role>", |call| {
            Box::pin(change(call, true))
        })
        .with_flags(PERMISSION)
        .with_example("{tool} role grant reader --path '/app/*' --read"),
        &Command::new("revoke", "Take a permission from a role", "<role>", |call| {
            Box::pin(change(call, false))
        })
        .with_flags(PERMISSION),
    ],
);

async fn list(call: &Call) -> Outcome {
    let mut client = rights::connect(call).await?;
    rights::print_names(&rights::roles(&mut client).await.map_err(plain)?)
}

async fn add(call: &Call) -> Outcome {
    let (mut client, name) = rights::connect_for_name(call, MISSING).await?;
    if rights::role(&mut client, &name).await.is_ok() {
        return Err(plain(format!("Role {name} already exists")));
    }
    let role = Role { role: name, ..Role::default() };
    rights::put_role(&mut client, &role).await.map_err(plain)?;
    print(format!("Role {} created\n", role.role).as_bytes())
}

async fn remove(call: &Call) -> Outcome {
    let (mut client, name) = rights::connect_for_name(call, MISSING).await?;
    rights::remove(&mut client, "roles", &name).await.map_err(plain)?;
    print(format!("Role {name} removed\n").as_bytes())
}

async fn get(call: &Call) -> Outcome {
    let (mut client, name) = rights::connect_for_name(call, MISSING).await?;
    let Role { role, permissions, .. } = rights::role(&mut client, &name).await.map_err(plain)?;
    let lines = |paths: Option<Vec<String>>| -> String {
        paths.iter().flatten().map(|path| format!("\t{path}\n")).collect()
    };
    let Paths { read, write } = permissions.kv;
    let text = format!("Role: {role}\nKV Read:\n{}KV Write:\n{}", lines(read), lines(write));
    print(text.as_bytes())
}

async fn change(call: &Call, is_grant: bool) -> Outcome {
    let path = call.values.text("path");
    if path.is_empty() {
        return Err(plain("No path specified; please use `--path`"));
    }
    let usual = String::from_utf8_lossy(&clean_path(path.as_bytes())).into_owned();
    if usual != path {
        return Err(plain(format!("Not canonical path; please use `--path={usual}`")));
    }
    let [read, write, both] = ["read", "write", "readwrite"].map(|name| call.values.bool(name));
    if [read, write, both].iter().filter(|given| **given).count() != 1 {
        return Err(plain("Please specify exactly one of --read, --write or --readwrite"));
    }
    let (mut client, name) = rights::connect_for_name(call, MISSING).await?;
    let before = rights::role(&mut client, &name).await.map_err(plain)?;
    let paths = |is_given: bool| is_given.then(|| vec![path.clone()]);
    let kv = Paths { read: paths(read || both), write: paths(write || both) };
    let permissions = Some(Permissions { kv });
    let (grant, revoke) = if is_grant { (permissions, None) } else { (None, permissions) };
    let change = Role { role: name, grant, revoke, ..Role::default() };
    let after = rights::put_role(&mut client, &change).await.map_err(plain)?;
    if before == after {
        let how = if is_grant { "granted" } else { "revoked" };
        print(format!("Role unchanged; already {how}").as_bytes())?;
    }
    print(format!("Role {} updated\n", change.role).as_bytes())
}
