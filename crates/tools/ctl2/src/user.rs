//! `user`: manages users, their passwords and their roles.

use cli::command::utf8;
use cli::failure::Outcome;
use cli::output::print;
use cli::password;

use super::command::{Call, Command, Flag};
use super::error::plain;
use super::rights::{self, RoleOfUser, UserChange};

const ROLES: Flag = Flag::text(&["roles"], "The role; repeat the flag for several roles");

/// The error when the user name is missing.
const MISSING: &str = "Please provide a username";

pub(super) static USER: Command = Command::group(
    "user",
    "Manage users, their passwords and their roles",
    &[
        &Command::new("add", "Create a user", "<user>[:password]", |call| Box::pin(add(call))),
        &Command::new("get", "Show a user's roles", "<user>", |call| Box::pin(get(call))),
        &Command::new("list", "List the names of all users", "", |call| Box::pin(list(call))),
        &Command::new("remove", "Delete a user", "<user>", |call| Box::pin(remove(call))),
        &Command::new("grant", "Give a user roles", "<user>", |call| Box::pin(change(call, true)))
            .with_flags(&[ROLES])
            .with_example("{tool} user grant alice --roles reader"),
        &Command::new("revoke", "Take roles from a user", "<user>", |call| {
            Box::pin(change(call, false))
        })
        .with_flags(&[ROLES]),
        &Command::new("passwd", "Change a user's password", "<user>", |call| {
            Box::pin(passwd(call))
        }),
    ],
);

fn prompt() -> Outcome<String> {
    let line = password::read("New password: ").and_then(|line| utf8(&line));
    let line = line.map_err(|failure| match failure.reason() {
        // An empty message means that the user interrupted the prompt.
        "" => failure,
        reason => plain(format!("Error reading password: {reason}")),
    })?;
    password::reject_more_lines()
        .and_then(|()| password::to_set(&line))
        .map_err(|it| plain(it.reason()))
}

fn non_empty(password: String) -> Outcome<String> {
    if password.is_empty() { Err(plain("The password is empty; choose one")) } else { Ok(password) }
}

async fn list(call: &Call) -> Outcome {
    let mut client = rights::connect(call).await?;
    rights::print_names(&rights::users(&mut client).await.map_err(plain)?)
}

async fn add(call: &Call) -> Outcome {
    let (mut client, given) = rights::connect_for_name(call, MISSING).await?;
    let (user, password) = match given.split_once(':') {
        Some((_, rest)) if rest.starts_with("//") => {
            return Err(plain("A user name cannot be a URI; type such a password at the prompt"));
        }
        Some((user, password)) => (user.to_owned(), password.to_owned()),
        None => (given, prompt()?),
    };
    let password = non_empty(password)?;
    let change = UserChange { user: &user, password: &password, ..UserChange::default() };
    rights::put_user(&mut client, &change).await.map_err(plain)?;
    print(format!("User {user} created\n").as_bytes())
}

async fn remove(call: &Call) -> Outcome {
    let (mut client, user) = rights::connect_for_name(call, MISSING).await?;
    rights::remove(&mut client, "users", &user).await.map_err(plain)?;
    print(format!("User {user} removed\n").as_bytes())
}

async fn passwd(call: &Call) -> Outcome {
    let (mut client, user) = rights::connect_for_name(call, MISSING).await?;
    let password = non_empty(prompt()?)?;
    let change = UserChange { user: &user, password: &password, ..UserChange::default() };
    if rights::put_user(&mut client, &change).await.map_err(plain)? {
        // etcdctl also fails in this case, but prints only an empty line.
        let reason = format!("User {user} did not exist, and was created with this password");
        return Err(plain(reason));
    }
    print(b"Password updated\n")
}

async fn change(call: &Call, is_grant: bool) -> Outcome {
    let roles = call.values.words("roles");
    if roles.is_empty() {
        return Err(plain("No roles specified; please use `--roles`"));
    }
    let (mut client, user) = rights::connect_for_name(call, MISSING).await?;
    let none = &[][..];
    let (grant, revoke) = if is_grant { (&roles[..], none) } else { (none, &roles[..]) };
    let change = UserChange { user: &user, grant, revoke, ..UserChange::default() };
    rights::put_user(&mut client, &change).await.map_err(plain)?;
    print(format!("User {user} updated\n").as_bytes())
}

async fn get(call: &Call) -> Outcome {
    let (mut client, name) = rights::connect_for_name(call, MISSING).await?;
    let found = rights::user(&mut client, &name).await.map_err(plain)?;
    let held = found.roles.unwrap_or_default();
    let roles = names(&held);
    print(format!("User: {}\nRoles: {}\n", found.user, roles.join(" ")).as_bytes())
}

/// The role names as etcdctl prints them: preceded by one empty name for each role that the server
/// sent in full.
fn names(roles: &[RoleOfUser]) -> Vec<&str> {
    let full = roles.iter().filter(|role| matches!(role, RoleOfUser::Full(_))).count();
    let names = roles.iter().map(|role| match role {
        RoleOfUser::Name(name) => name.as_str(),
        RoleOfUser::Full(role) => role.role.as_str(),
    });
    std::iter::repeat_n("", full).chain(names).collect()
}
