//! `auth why`: shows which role allows a user to access a key, or why no role does.
//!
//! *Absent.* The permissions on a lease's other keys, which a put with that lease also needs.
//! etcdctl has no such command.

use base::go;
use base::key::{End, KeyRange, prefix_end};
use cli::command::{Call, Command, utf8};
use cli::failure::{self, Failure, Outcome, bad_args};
use cli::flag::Flag;
use proto::authpb::Permission;
use proto::authpb::permission::Type;
use proto::etcdserverpb as pb;

use super::global;
use super::print::print;
use super::unattended::ROOT;

pub(super) static WHY: Command = Command {
    name: "why",
    usage: "<user name> <key> [get|put|del|watch]",
    short: "Explain whether a user may access a key",
    long: "Show which role allows a user to access a key, or why no role does.\n\n\
           The default operation is get. The exit code is 1 if access is denied, and it is not 0\n\
           after an error. Quorate only.",
    example: "{tool} auth why alice /app/config put --user root",
    flags: &[Flag::bool("prefix", "Check every key that starts with <key>")],
    run: Some(|call| Box::pin(why(call))),
    ..Command::EMPTY
};

/// The name of a role, and one of the role's permissions.
type Granted = (String, Permission);

fn describe(key: &[u8], range_end: &[u8]) -> String {
    match End::of(range_end) {
        End::Single => go::quote(key),
        End::Unbounded => format!("[{}, …)", go::quote(key)),
        End::Before(end) => format!("[{}, {})", go::quote(key), go::quote(end)),
    }
}

/// The permissions that together cover a key range. The error is the first key that no permission
/// covers.
fn cover(granted: &[Granted], key: &[u8], range_end: &[u8]) -> Result<Vec<Granted>, Vec<u8>> {
    let last = KeyRange::new(key, range_end).exclusive_end();
    let (mut at, mut used) = (key.to_vec(), Vec::new());
    loop {
        let ends = |(_, has): &Granted| KeyRange::new(&has.key, &has.range_end).exclusive_end();
        let reaches = |one: &&Granted| {
            one.1.key[..] <= at[..] && ends(one).is_none_or(|end| end[..] > at[..])
        };
        let covering = granted.iter().filter(reaches);
        // Choose the permission that reaches furthest; an unbounded range beats all others.
        let best = covering.max_by_key(|one| (ends(one).is_none(), ends(one)));
        let Some(best) = best else { return Err(at) };
        used.push(best.clone());
        match (ends(best), &last) {
            (Some(reached), Some(last)) if reached < *last => at = reached,
            (Some(reached), None) => at = reached,
            _ => return Ok(used),
        }
    }
}

/// Decides whether `granted` gives `right` on the key range, and explains the decision.
fn explain(
    user: &str,
    right: Type,
    granted: &[Granted],
    key: &[u8],
    range_end: &[u8],
) -> (bool, String) {
    let (word, what) = (right.as_str_name(), describe(key, range_end));
    let other = if right == Type::Read { Type::Write } else { Type::Read };
    let holds: Vec<Granted> =
        granted.iter().filter(|(_, has)| has.perm_type != other as i32).cloned().collect();
    match cover(&holds, key, range_end) {
        Ok(used) => {
            let by = used.iter().map(|(role, has)| {
                let kind = Type::try_from(has.perm_type).unwrap_or_default().as_str_name();
                format!("role {role} has {kind} of {}", describe(&has.key, &has.range_end))
            });
            (true, format!("{user} may {word} {what}: {}", by.collect::<Vec<_>>().join("; ")))
        }
        Err(at) => {
            let mut reason = match holds.iter().any(|_| at != key) {
                true => format!("no role of {user} has {word} from {} on", go::quote(&at)),
                false => format!("no role of {user} has {word} of it"),
            };
            if let Ok(others) = cover(granted, &at, &[]) {
                reason += &format!("; role {} has {} of it", others[0].0, other.as_str_name());
            }
            (false, format!("{user} may not {word} {what}: {reason}"))
        }
    }
}

async fn why(call: &mut Call) -> Outcome {
    let (user, key, verb) = match call.args.as_slice() {
        [user, key] => (user, key, "get".to_owned()),
        [user, key, verb] => (user, key, utf8(verb)?.to_ascii_lowercase()),
        _ => return Err(bad_args("auth why needs a user name and a key")),
    };
    let right = match &*verb {
        "get" | "watch" => Type::Read,
        "put" | "del" => Type::Write,
        other => {
            return Err(bad_args(format!(
                "unknown operation {other:?}; expected get, put, del or watch"
            )));
        }
    };
    let (user, key) = (utf8(user)?, key.clone());
    let range_end = if call.values.bool("prefix") { prefix_end(&key) } else { Vec::new() };
    // As in `get "" --prefix`, the range of all keys starts at the smallest key.
    let key = if key.is_empty() && !range_end.is_empty() { vec![0] } else { key };
    let client = global::connect(call).await?;
    let request = pb::AuthStatusRequest {};
    let is_enabled = client.send(&rpc::auth::AUTH_STATUS, &request).await?.enabled;
    let request = pb::AuthUserGetRequest { name: user.clone() };
    let roles = client.send_repeatable(&rpc::auth::USER_GET, &request).await?.roles;
    let (is_allowed, line) = if roles.iter().any(|role| role == ROOT) {
        (true, format!("{user} may do everything: it has role {ROOT}"))
    } else {
        let mut granted = Vec::new();
        for role in roles {
            let request = pb::AuthRoleGetRequest { role };
            let response = client.send_repeatable(&rpc::auth::ROLE_GET, &request).await?;
            granted.extend(response.perm.into_iter().map(|has| (request.role.clone(), has)));
        }
        explain(&user, right, &granted, &key, &range_end)
    };
    let so_far = if is_enabled { "" } else { "authentication is disabled; if it were enabled, " };
    print(format!("{so_far}{line}\n").as_bytes())?;
    if is_allowed { Ok(()) } else { Err(Failure::silent(failure::ERROR)) }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn verdict(granted: &[(&str, Type, &str, &str)], right: Type, key: &str, end: &str) -> String {
        let granted: Vec<Granted> = granted
            .iter()
            .map(|(role, kind, key, end)| {
                let (key, range_end) = (key.to_string().into(), end.to_string().into());
                ((*role).to_owned(), Permission { perm_type: *kind as i32, key, range_end })
            })
            .collect();
        explain("ann", right, &granted, key.as_bytes(), end.as_bytes()).1
    }

    #[test]
    fn the_role_that_decides_is_named() {
        let all = [
            ("r", Type::Read, "a", "c"),
            ("s", Type::Readwrite, "c", "d"),
            ("t", Type::Write, "x", "\0"),
        ];
        for (right, key, end, expected) in [
            (Type::Read, "b", "", r#"ann may READ "b": role r has READ of ["a", "c")"#),
            (
                Type::Read,
                "b",
                "d",
                r#"ann may READ ["b", "d"): role r has READ of ["a", "c"); role s has READWRITE of ["c", "d")"#,
            ),
            (
                Type::Write,
                "b",
                "",
                r#"ann may not WRITE "b": no role of ann has WRITE of it; role r has READ of it"#,
            ),
            (
                Type::Read,
                "b",
                "e",
                r#"ann may not READ ["b", "e"): no role of ann has READ from "d" on"#,
            ),
            (Type::Write, "y", "\0", r#"ann may WRITE ["y", …): role t has WRITE of ["x", …)"#),
            (
                Type::Read,
                "a",
                "\0",
                r#"ann may not READ ["a", …): no role of ann has READ from "d" on"#,
            ),
            (Type::Read, "e", "", r#"ann may not READ "e": no role of ann has READ of it"#),
        ] {
            assert_eq!(verdict(&all, right, key, end), expected);
        }
    }
}
