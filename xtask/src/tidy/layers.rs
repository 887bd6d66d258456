//! Checks that the modules of `server` use each other in one direction only.

use super::{File, Finding};

const SOURCES: &str = "crates/server/src/";

/// The folders and their modules, from the bottom up. Each module may use only those before it.
/// The modules without a folder are at the top of the crate.
const LAYERS: [(&str, &str); 11] = [
    ("settings", "capacities data_dir notices refusal start_error reload"),
    ("resources", "periodic pool memory certificates cpu disk_space"),
    ("state", "damage diverged members core feed newest_view status"),
    ("access", "rejections auth audit limits"),
    ("features", "backup future_watch native corruption top overview_state rehearsal exit_report"),
    ("requests", "api overview pipeline cluster"),
    ("protocols", "cluster_header services gateway v2 http"),
    ("ports", "stop connection acceptor local_socket peer_port"),
    ("", "tasks"),
    (
        "start",
        "startup wait_log liveness promotion witnesses nesting removal force restore \
         driver run",
    ),
    ("", "library command"),
];

/// Each module with its folder, from the bottom up.
fn modules() -> impl Iterator<Item = (&'static str, &'static str)> {
    LAYERS.iter().flat_map(|(folder, names)| names.split(' ').map(move |name| (*folder, name)))
}

fn rank(module: &str) -> Option<usize> {
    modules().position(|(_, name)| name == module)
}

pub(super) fn check(file: &File) -> Vec<Finding> {
    let Some(path) = file.path.strip_prefix(SOURCES) else { return Vec::new() };
    if path == "lib.rs" || path.ends_with("tests.rs") || path.ends_with("fuzz.rs") {
        return Vec::new();
    }
    let is_layer = |(first, _): &(&str, &str)| LAYERS.iter().any(|(folder, _)| folder == first);
    let (folder, path) = path.split_once('/').filter(is_layer).unwrap_or(("", path));
    let module = first_name(path);
    // A folder's `mod.rs` ranks as its lowest module.
    let own = modules().position(|it| it.0 == folder && (it.1 == module || path == "mod.rs"));
    let Some(own) = own else {
        return vec![file.finding(1, format!("add `{module}` to xtask/src/tidy/layers.rs"))];
    };
    let lines = file.text.lines().take_while(|line| *line != "mod tests {");
    let mut code = Vec::from_iter(lines.filter_map(|line| line.split("//").next())).join("\n");
    // The names of modules are unique, so their folders do not matter.
    for (folder, _) in LAYERS {
        code = code.replace(&format!("crate::{folder}::"), "crate::");
    }
    let depth = path.trim_end_matches("/mod.rs").split('/').count();
    let mut findings = Vec::new();
    for root in ["crate::", &"super::".repeat(depth)] {
        for (at, _) in code.match_indices(root) {
            for used in first_names(&code[at + root.len()..]) {
                // A name without a rank is a re-export, which would hide its module.
                if rank(used).is_none_or(|rank| rank > own) {
                    let advice = format!(
                        "`{used}` is no module below `{module}`: move the code down, or pass it in"
                    );
                    findings.push(file.finding(code[..at].split('\n').count(), advice));
                }
            }
        }
    }
    findings
}

fn first_name(path: &str) -> &str {
    path.trim_start().split(|c: char| !c.is_alphanumeric() && c != '_').next().unwrap_or_default()
}

/// The first name of the path at the start of `text`, or of each path in a list in braces.
fn first_names(text: &str) -> Vec<&str> {
    let (mut names, mut depth) = (vec![first_name(text)], 0);
    for (at, c) in text.char_indices() {
        depth += i32::from(c == '{') - i32::from(c == '}');
        match (depth, c) {
            (0, _) => break,
            (1, '{' | ',') => names.push(first_name(&text[at + 1..])),
            _ => {}
        }
    }
    names.retain(|name| !name.is_empty());
    names
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_module_uses_only_those_below_it() {
        for (path, text, expected) in [
            ("requests/api.rs", "use crate::state::{core::{run, Core}, feed}; // crate::run", 0),
            ("requests/api.rs", "mod tests {\nuse crate::start::run;", 0),
            ("access/auth/login.rs", "use super::limits;", 0),
            ("access/auth/login.rs", "use super::super::limits;", 1),
            ("access/auth/mod.rs", "use super::limits;", 1),
            ("access/mod.rs", "use crate::start::run;", 1),
            ("state/core.rs", "use crate::state::{\n    feed, damage, status,\n};", 2),
            ("state/core.rs", "let _ = crate::Server::start;", 1),
            ("tasks/peers.rs", "use crate::start::run;", 1),
            ("start/core.rs", "", 1),
            ("unlisted.rs", "", 1),
        ] {
            let file = File { path: format!("{SOURCES}{path}"), text: text.to_owned() };
            assert_eq!(check(&file).len(), expected, "{path}: {text}");
        }
    }
}
