//! Finds the programs that a step needs, and says how to install one that is missing.

/// Each line has a program, and the command that installs it. The Go tests read the same file.
const INSTALL_COMMANDS: &str = include_str!("../../compat/harness/tools.txt");

/// The reason to skip a step that needs these programs, if one of them is not in the `PATH`.
pub(crate) fn missing(programs: &[&str]) -> Option<String> {
    let path = std::env::var_os("PATH").unwrap_or_default();
    let is_installed = |name: &str| std::env::split_paths(&path).any(|it| it.join(name).is_file());
    programs.iter().find(|program| !is_installed(program)).map(|program| reason(program))
}

fn reason(program: &str) -> String {
    let mut commands = INSTALL_COMMANDS.lines().filter_map(|line| line.split_once(' '));
    let command = commands.find(|(name, _)| *name == program).map_or(".ci/run", |it| it.1);
    format!("missing tool: {program}; install it with `{command}`")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_missing_program_is_named_with_its_command() {
        assert_eq!(missing(&["sh"]), None);
        assert_eq!(missing(&["sh", "no-such-tool"]), Some(reason("no-such-tool")));
        assert_eq!(reason("ip"), "missing tool: ip; install it with `apt-get install iproute2`");
    }
}
