//! Tests of the command definitions.

use super::*;

use cli::command::{self, Parsed};
use cli::help;

#[test]
fn every_command_has_valid_defaults_and_help() {
    fn visit(path: &[&'static Command]) {
        let command = path[path.len() - 1];
        let args = match command.args {
            command::Args::OneOf(choices) => vec![choices[0].as_bytes().to_vec()],
            _ => Vec::new(),
        };
        assert!(matches!(command::parse(path, vec![], args), Ok(Parsed::Call(_))));
        assert!(help::help(path).contains("Usage:\n"), "{}", command.name);
        assert!(command.run.is_some() == command.commands.is_empty());
        for child in command.commands {
            visit(&[path, &[*child]].concat());
        }
    }
    visit(&[&ROOT]);
}
