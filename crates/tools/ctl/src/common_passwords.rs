//! Detects passwords that are easy to guess.
//!
//! *Absent.* Rejecting such a password, which is the operator's decision. The command only prints a
//! warning to stderr; etcdctl prints none.

/// The most frequent words in lists of leaked passwords, without trailing digits and symbols.
const WORDS: &str = "\
    a abc abcd abcdef access admin administrator asdf asdfgh azerty baseball batman changeme \
    charlie daniel default dragon etcd football foobar freedom guest hello hunter iloveyou \
    jessica jordan killer kubernetes letmein login lovely master michael monkey nothing pass \
    passw passwd passwort password pokemon princess qazwsx qwe qwer qwert qwerty qwertyuiop \
    qwertz robert root secret shadow solo starwars sunshine superman temp test testing thomas \
    toor trustno user welcome whatever zaq zxcvbn zxcvbnm";

/// Prints a warning to stderr if `password` is easy to guess.
pub(super) fn warn(user: &str, password: &str) {
    if let Some(line) = warning(user, password) {
        cli::output::report(line);
    }
}

/// The warning to print if `password` is easy to guess. An empty password gets no warning.
fn warning(user: &str, password: &str) -> Option<String> {
    if password.is_empty() {
        return None;
    }
    let lower = password.to_lowercase();
    let plain = lower.replace('@', "a").replace('0', "o").replace('$', "s");
    let is_letter = |letter: char| letter.is_alphabetic();
    let is_common = [lower, plain].iter().any(|text| {
        // A password of only digits and symbols has an empty stem, and counts as common.
        let stem = text.trim_end_matches(|letter| !is_letter(letter));
        stem.is_empty() || WORDS.split(' ').any(|word| word == stem)
    });
    let weakness = if password.eq_ignore_ascii_case(user) {
        "equals the user name"
    } else if is_common {
        "is a common password"
    } else {
        return None;
    };
    Some(format!("Warning: the password of {user} {weakness}, so it is easy to guess"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn common_passwords_get_a_warning() {
        for password in ["123456", "Password1!", "p@ssw0rd", "QWERTY123", "root", "letmein", "ann"]
        {
            assert!(warning("ann", password).is_some(), "{password}");
        }
        for password in ["", "pw", "bla", "correct horse", "x7Gq-1", "2f4d8a"] {
            assert_eq!(warning("ann", password), None, "{password}");
        }
    }
}
