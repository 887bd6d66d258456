//! `role`: manages roles, which are named sets of permissions.
//!
//! *Invariants.* As in etcdctl, these commands wait for a connected member without a timeout.

use base::key::{End, prefix_end};
use cli::command::{Arg, Args, Call, Command, Group, utf8};
use cli::failure::{Outcome, bad_args};
use cli::flag::{Flag, Values};
use proto::authpb::{Permission, permission};
use proto::etcdserverpb as pb;

use super::auth::{confirm, name};
use super::global;
use super::print::{AuthOutput, Output};
use super::range::reject_empty_prefix;

pub(crate) static ROLE: Command = Command {
    name: "role",
    short: "Manage roles and their permissions",
    group: Group::Authentication,
    commands: &[&ADD, &DELETE, &GET, &GRANT_PERMISSION, &LIST, &REVOKE_PERMISSION],
    ..Command::EMPTY
};

static ADD: Command = Command {
    name: "add",
    usage: "<role name>",
    short: "Create a role without permissions",
    example: "{tool} role add reader",
    run: Some(|call| Box::pin(add(call))),
    ..Command::EMPTY
};

static DELETE: Command = Command {
    name: "delete",
    usage: "<role name>",
    short: "Delete a role, and take it from all users",
    example: "{tool} role delete reader",
    run: Some(|call| Box::pin(delete(call))),
    ..Command::EMPTY
};

static GET: Command = Command {
    name: "get",
    usage: "<role name>",
    short: "Show the keys that a role may read and write",
    example: "{tool} role get reader",
    run: Some(|call| Box::pin(get(call))),
    ..Command::EMPTY
};

static LIST: Command = Command {
    name: "list",
    short: "List the names of all roles",
    run: Some(|call| Box::pin(list(call))),
    ..Command::EMPTY
};

static GRANT_PERMISSION: Command = Command {
    name: "grant-permission",
    usage: "[options] <role name> <read|write|readwrite> <key> [range_end]",
    short: "Allow a role to read or write a key or a range of keys",
    example: "{tool} role grant-permission reader read /app/ --prefix\n\
              {tool} role grant-permission editor readwrite /app/config",
    flags: &[
        Flag::bool("prefix", "Cover every key that starts with <key>"),
        Flag::bool("from-key", "Cover <key> and every key that sorts after it"),
    ],
    args: Args::AtMost(4),
    run: Some(|call| Box::pin(grant_permission(call))),
    ..Command::EMPTY
};

static REVOKE_PERMISSION: Command = Command {
    name: "revoke-permission",
    usage: "<role name> <key> [range_end]",
    short: "Take a permission from a role",
    long: "Take a permission from a role. Name the same key range that was granted.",
    example: "{tool} role revoke-permission reader /app/ --prefix",
    flags: &[
        Flag::bool("prefix", "Select the permission that was granted with --prefix"),
        Flag::bool("from-key", "Select the permission that was granted with --from-key"),
    ],
    args: Args::AtMost(3),
    run: Some(|call| Box::pin(revoke_permission(call))),
    ..Command::EMPTY
};

/// The key range of a permission. `ends` holds the arguments after the key.
fn range(values: &Values, key: &Arg, ends: &[Arg]) -> Outcome<(Arg, Arg)> {
    let (prefix, from_key) = (values.bool("prefix"), values.bool("from-key"));
    // An empty key means the smallest key.
    if prefix && from_key && (key.is_empty() || ends.is_empty()) {
        return Err(bad_args("--from-key and --prefix flags are mutually exclusive"));
    }
    if key.is_empty() && ends.first().is_some_and(|end| !end.is_empty()) {
        return Err(bad_args("the key is empty, but has a range end; name the first key too"));
    }
    if key.is_empty() {
        return Ok((vec![0], if prefix || from_key { vec![0] } else { vec![] }));
    }
    let flag = if prefix { "prefix" } else { "from-key" };
    let end = match ends.first() {
        Some(_) if prefix || from_key => {
            return Err(bad_args(format_args!("unexpected endkey argument with --{flag} flag")));
        }
        Some(end) => end.clone(),
        None if prefix => prefix_end(key),
        None if from_key => vec![0],
        None => vec![],
    };
    Ok((key.clone(), end))
}

async fn add(call: &mut Call) -> Outcome {
    let name = name(call, "role")?;
    let client = global::connect_unbounded(call).await?;
    let request = pb::AuthRoleAddRequest { name };
    let header = client.send(&rpc::auth::ROLE_ADD, &request).await?.header;
    confirm(call, format!("Role {} created", request.name), header)
}

async fn delete(call: &mut Call) -> Outcome {
    let role = name(call, "role")?;
    let client = global::connect_unbounded(call).await?;
    let request = pb::AuthRoleDeleteRequest { role };
    let header = client.send(&rpc::auth::ROLE_DELETE, &request).await?.header;
    confirm(call, format!("Role {} deleted", request.role), header)
}

async fn get(call: &mut Call) -> Outcome {
    let role = name(call, "role")?;
    let client = global::connect_unbounded(call).await?;
    let request = pb::AuthRoleGetRequest { role };
    let response = client.send_repeatable(&rpc::auth::ROLE_GET, &request).await?;
    global::printer(call).print(&Output::Auth(AuthOutput::Role { name: request.role, response }))
}

async fn list(call: &mut Call) -> Outcome {
    let [] = call.exactly("role list command requires no arguments")?;
    let client = global::connect_unbounded(call).await?;
    let request = pb::AuthRoleListRequest {};
    let response = client.send_repeatable(&rpc::auth::ROLE_LIST, &request).await?;
    global::printer(call).print(&Output::Auth(AuthOutput::Roles(response)))
}

async fn grant_permission(call: &mut Call) -> Outcome {
    let [role, kind, key, ends @ ..] = call.args.as_slice() else {
        return Err(bad_args(
            "role grant command requires role name, permission type, and key \
                        [endkey] as its argument",
        ));
    };
    let kind = String::from_utf8_lossy(kind);
    let perm_type = permission::Type::from_str_name(&kind.to_uppercase())
        .ok_or_else(|| bad_args(format_args!("invalid permission type: {kind}")))?;
    let (start, end) = range(&call.values, key, ends)?;
    reject_empty_prefix(&call.values, key, "grant access to")?;
    let name = utf8(role)?;
    let client = global::connect_unbounded(call).await?;
    let perm = Permission { perm_type: perm_type.into(), key: start.into(), range_end: end.into() };
    let request = pb::AuthRoleGrantPermissionRequest { name, perm: Some(perm) };
    let header = client.send(&rpc::auth::ROLE_GRANT_PERMISSION, &request).await?.header;
    confirm(call, format!("Role {} updated", request.name), header)
}

async fn revoke_permission(call: &mut Call) -> Outcome {
    let [role, key, ends @ ..] = call.args.as_slice() else {
        return Err(bad_args(
            "role revoke-permission command requires role name and key [endkey] as \
                        its argument",
        ));
    };
    let shown = key.clone();
    let (key, end) = range(&call.values, key, ends)?;
    let role = utf8(role)?;
    let client = global::connect_unbounded(call).await?;
    let request =
        pb::AuthRoleRevokePermissionRequest { role, key: key.into(), range_end: end.into() };
    let header = client.send(&rpc::auth::ROLE_REVOKE_PERMISSION, &request).await?.header;
    confirm(call, revoked(&request.role, &shown, &request.range_end), header)
}

/// The message for a revoked permission. It is bytes, because keys need not be UTF-8.
fn revoked(role: &str, key: &[u8], end: &[u8]) -> Arg {
    let (what, end) = match End::of(end) {
        End::Single => (&b"key "[..], Vec::new()),
        End::Unbounded => (&b"range ["[..], b", <open ended>".to_vec()),
        End::Before(end) => (&b"range ["[..], [b", ", end, b")"].concat()),
    };
    [b"Permission of ", what, key, &end, b" is revoked from role ", role.as_bytes()].concat()
}

#[cfg(test)]
mod tests {
    use super::*;
    use cli::flag::parse_flags;

    #[test]
    fn ranges_are_what_the_flags_and_the_end_give() {
        let flags: Vec<&'static Flag> = GRANT_PERMISSION.flags.iter().collect();
        let both = "--from-key and --prefix flags are mutually exclusive";
        let unused = "the key is empty, but has a range end; name the first key too";
        for (line, expected) in [
            (&["k"][..], Ok(("k", ""))),
            (&["k", "z"], Ok(("k", "z"))),
            (&["k", "--prefix"], Ok(("k", "l"))),
            (&["k", "--from-key"], Ok(("k", "\0"))),
            (&["", ""], Ok(("\0", ""))),
            (&["", "z"], Err(unused)),
            (&["", "--prefix"], Ok(("\0", "\0"))),
            (&["", "z", "--from-key"], Err(unused)),
            (&["k", "--prefix", "--from-key"], Err(both)),
            (&["", "z", "--prefix", "--from-key"], Err(both)),
            (
                &["k", "z", "--prefix", "--from-key"],
                Err("unexpected endkey argument with --prefix flag"),
            ),
            (&["k", "z", "--from-key"], Err("unexpected endkey argument with --from-key flag")),
        ] {
            let args = line.iter().map(|word| word.as_bytes().to_vec()).collect();
            let (values, args) = parse_flags(&flags, args).unwrap();
            let found = range(&values, &args[0], &args[1..]);
            let expected = expected
                .map(|(key, end)| (key.as_bytes().to_vec(), end.as_bytes().to_vec()))
                .map_err(bad_args);
            assert_eq!(found, expected, "{line:?}");
        }
    }

    #[test]
    fn a_revoked_permission_is_reported_with_its_range() {
        for (end, text) in [
            (&b""[..], "Permission of key k is revoked from role r"),
            (b"z", "Permission of range [k, z) is revoked from role r"),
            (b"\0", "Permission of range [k, <open ended> is revoked from role r"),
        ] {
            assert_eq!(revoked("r", b"k", end), text.as_bytes());
        }
    }
}
