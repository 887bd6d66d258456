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

#[test]
fn connection_errors_get_a_hint_that_fits_the_scheme() {
    let hint = |scheme: &str, error| {
        let line = vec![b"put".to_vec(), format!("--endpoints={scheme}://a:1").into_bytes()];
        hint::of(&tool::resolve(&ROOT, line).unwrap(), error).unwrap_or_default()
    };
    assert!(hint("http", "error reading from server: EOF").contains("https://"));
    assert_eq!(hint("https", "error reading from server: EOF"), "");
    assert!(hint("https", "first record does not look like a TLS handshake").contains("http://"));
    assert!(hint("https", "x509: certificate signed by unknown authority").contains("--cacert"));
    assert_eq!(hint("http", "connection refused"), "");
}
