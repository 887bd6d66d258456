//! Checks that the modules of `server` use each other in one direction only.

use super::{File, Finding};

const SOURCES: &str = "crates/server/src/";

/// The top-level modules from the bottom up. Each may use only those before it.
const LAYERS: [&str; 6] = [
    // Parts that know nothing of a running server.
    "advertised capacities cluster_header damage divergence members notices periodic pool \
     start_error",
    // The member, with its settings and resources.
    "memory startup origin reload certificates disk_space backup core",
    // Features that keep state beside the member.
    "feed future_watch native newest_view status corruption auth audit limits top overview_state",
    // The shared state, and the way through which requests reach it.
    "api overview pipeline cluster",
    // Protocols.
    "services gateway v2 http",
    // Ports, and the life of a server.
    "stop connection acceptor local_socket peer_port tasks auto_join restore run library command",
];

fn rank(module: &str) -> Option<usize> {
    LAYERS.iter().flat_map(|layer| layer.split(' ')).position(|name| name == module)
}

pub(super) fn check(file: &File) -> Vec<Finding> {
    let Some(path) = file.path.strip_prefix(SOURCES) else { return Vec::new() };
    let module = first_name(path);
    if module == "lib" || path.ends_with("tests.rs") || path.ends_with("fuzz.rs") {
        return Vec::new();
    }
    let Some(own) = rank(module) else {
        return vec![file.finding(1, format!("add `{module}` to xtask/src/tidy/layers.rs"))];
    };
    let lines = file.text.lines().take_while(|line| *line != "mod tests {");
    let code = Vec::from_iter(lines.filter_map(|line| line.split("//").next())).join("\n");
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
            ("api.rs", "use crate::{core::{run, Core}, pool}; // crate::run", 0),
            ("api.rs", "mod tests {\nuse crate::run;", 0),
            ("auth/login.rs", "use super::run;", 0),
            ("auth/login.rs", "use super::super::run;", 1),
            ("auth/mod.rs", "use super::run;", 1),
            ("core.rs", "use crate::{\n    api, pool, run,\n};", 2),
            ("core.rs", "let _ = crate::Server::start;", 1),
            ("unlisted.rs", "", 1),
        ] {
            let file = File { path: format!("{SOURCES}{path}"), text: text.to_owned() };
            assert_eq!(check(&file).len(), expected, "{path}: {text}");
        }
    }
}
