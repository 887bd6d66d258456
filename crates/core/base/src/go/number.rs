//! Parses integers and booleans in Go's syntax.
//!
//! *Contract.* Go's `strconv.ParseBool`, `ParseInt` and `ParseUint`, and the wording that Go's
//! `flag` package gives their errors.

use thiserror::Error;

use super::quote;

/// The error for text that is not a valid integer or boolean. It prints like Go's
/// `strconv.NumError`.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[error("strconv.{function}: parsing {}: {reason}", quote(.text.as_bytes()))]
pub struct ParseError {
    function: &'static str,
    text: String,
    reason: Reason,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
enum Reason {
    #[error("invalid syntax")]
    Syntax,
    #[error("value out of range")]
    Range,
}

impl ParseError {
    /// Returns the reason as Go's `flag` package words it, which differs from the wording of
    /// `strconv`.
    pub const fn flag_reason(&self) -> &'static str {
        match self.reason {
            Reason::Syntax => "parse error",
            Reason::Range => "value out of range",
        }
    }
}

impl From<ParseError> for String {
    fn from(error: ParseError) -> String {
        error.to_string()
    }
}

fn error(function: &'static str, text: &str) -> impl Fn(Reason) -> ParseError {
    move |reason| ParseError { function, text: text.to_owned(), reason }
}

/// Parses a boolean like Go's `strconv.ParseBool`.
pub fn parse_bool(text: &str) -> Result<bool, ParseError> {
    match text {
        "1" | "t" | "T" | "TRUE" | "true" | "True" => Ok(true),
        "0" | "f" | "F" | "FALSE" | "false" | "False" => Ok(false),
        _ => Err(error("ParseBool", text)(Reason::Syntax)),
    }
}

/// Parses an integer like Go's `strconv.ParseInt(text, base, 64)`. With base 0, a prefix such as
/// `0x` selects the base, and underscores may separate digits.
pub fn parse_int(text: &str, base: u32) -> Result<i64, ParseError> {
    let error = error("ParseInt", text);
    let (is_negative, digits) = match text.as_bytes() {
        [b'-', ..] => (true, &text[1..]),
        [b'+', ..] => (false, &text[1..]),
        _ => (false, text),
    };
    let magnitude = magnitude(digits, base, u64::MAX).map_err(&error)?;
    let number = if is_negative {
        0_i64.checked_sub_unsigned(magnitude)
    } else {
        i64::try_from(magnitude).ok()
    };
    number.ok_or_else(|| error(Reason::Range))
}

/// Parses an unsigned integer like Go's `strconv.ParseUint(text, base, 64)`.
pub fn parse_uint(text: &str, base: u32) -> Result<u64, ParseError> {
    magnitude(text, base, u64::MAX).map_err(error("ParseUint", text))
}

/// Parses an unsigned integer like Go's `strconv.ParseUint(text, base, 32)`.
pub fn parse_uint32(text: &str, base: u32) -> Result<u32, ParseError> {
    let error = error("ParseUint", text);
    let number = magnitude(text, base, u64::from(u32::MAX)).map_err(&error)?;
    u32::try_from(number).map_err(|_| error(Reason::Range))
}

/// Parses an unsigned number that must not exceed `max`.
fn magnitude(text: &str, base: u32, max: u64) -> Result<u64, Reason> {
    let (radix, digits) = match text.as_bytes() {
        _ if base != 0 => (base, text),
        [b'0', b'x' | b'X', _, ..] => (16, &text[2..]),
        [b'0', b'o' | b'O', _, ..] => (8, &text[2..]),
        [b'0', b'b' | b'B', _, ..] => (2, &text[2..]),
        [b'0', _, ..] => (8, &text[1..]),
        _ => (10, text),
    };
    if digits.is_empty() {
        return Err(Reason::Syntax);
    }
    let mut number = 0_u64;
    for letter in digits.chars().filter(|letter| base != 0 || *letter != '_') {
        let digit = letter.to_digit(radix).ok_or(Reason::Syntax)?;
        let longer = number.checked_mul(u64::from(radix));
        let longer = longer.and_then(|longer| longer.checked_add(u64::from(digit)));
        number = longer.filter(|longer| *longer <= max).ok_or(Reason::Range)?;
    }
    // An underscore needs a digit on both sides. A base prefix counts as a digit.
    let has_prefix = radix != 10;
    let are_underscores_valid = !(digits.ends_with('_') || digits.contains("__"))
        && (has_prefix || !digits.starts_with('_'));
    if base == 0 && !are_underscores_valid { Err(Reason::Syntax) } else { Ok(number) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_have_gos_syntax() {
        const SYNTAX: Result<i64, &str> = Err("invalid syntax");
        const RANGE: Result<i64, &str> = Err("value out of range");
        for (text, base, expected) in [
            ("0", 0, Ok(0)),
            ("42", 0, Ok(42)),
            ("+42", 0, Ok(42)),
            ("0x10", 0, Ok(16)),
            ("0X_ff", 0, Ok(255)),
            ("0o17", 0, Ok(15)),
            ("017", 0, Ok(15)),
            ("0_17", 0, Ok(15)),
            ("-0b11", 0, Ok(-3)),
            ("1_000", 0, Ok(1000)),
            ("7fffffffffffffff", 16, Ok(i64::MAX)),
            ("-8000000000000000", 16, Ok(i64::MIN)),
            ("8000000000000000", 16, RANGE),
            ("99999999999999999999", 0, RANGE),
            // Parsing stops at the digit that overflows, so the invalid `x` is never reached.
            ("99999999999999999999x", 0, RANGE),
            ("", 10, SYNTAX),
            ("-", 10, SYNTAX),
            ("+-1", 0, SYNTAX),
            ("1_0", 10, SYNTAX),
            ("_1", 0, SYNTAX),
            ("1_", 0, SYNTAX),
            ("1__0", 0, SYNTAX),
            ("0x", 0, SYNTAX),
            ("0x_", 0, SYNTAX),
            ("08", 0, SYNTAX),
            ("0x10", 16, SYNTAX),
            ("zz", 16, SYNTAX),
            ("é", 0, SYNTAX),
        ] {
            let expected = expected
                .map_err(|reason| format!("strconv.ParseInt: parsing \"{text}\": {reason}"));
            assert_eq!(parse_int(text, base).map_err(String::from), expected, "{text}");
        }
    }

    #[test]
    fn unsigned_numbers_reject_a_sign_and_overflow() {
        assert_eq!(parse_uint("ffffffffffffffff", 16), Ok(u64::MAX));
        assert_eq!(parse_uint32("0xffffffff", 0), Ok(u32::MAX));
        for (text, reason) in [("+1", "invalid syntax"), ("4294967296", "value out of range")] {
            let error = parse_uint32(text, 0).unwrap_err();
            let expected = format!("strconv.ParseUint: parsing \"{text}\": {reason}");
            assert_eq!(error.to_string(), expected);
        }
    }

    #[test]
    fn booleans_have_gos_syntax() {
        assert_eq!((parse_bool("T"), parse_bool("False")), (Ok(true), Ok(false)));
        let error = parse_bool("yes").unwrap_err();
        assert_eq!(error.to_string(), "strconv.ParseBool: parsing \"yes\": invalid syntax");
    }

    #[test]
    fn flag_errors_use_the_wording_of_gos_flag_package() {
        assert_eq!(parse_int("x", 0).unwrap_err().flag_reason(), "parse error");
        assert_eq!(
            parse_int("9223372036854775808", 0).unwrap_err().flag_reason(),
            "value out of range"
        );
    }
}
