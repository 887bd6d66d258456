//! Fuzzes plain HTTP handlers with almost valid requests. `fuzz_decoders` explains how to run
//! longer and how to reproduce a failure.

use fuzz_decoders::{Verdict, fuzz, int, mutate_text};
use grpc::plain::Query;

use super::forwarded::read_revision;

#[test]
fn bodies_and_parameters_are_refused_or_read() {
    fuzz("HTTP questions", |u| {
        let number = int(u)?.cast_signed();
        let body = format!(r#"{{"revision":{number},"other":[{{"x":null}}]}}"#);
        assert_eq!(read_revision(body.as_bytes()).map(|at| at.0), Some(number));
        let body = mutate_text(u, &body)?;
        let read = read_revision(body.as_bytes());
        let text = mutate_text(u, "verbose&exclude=a%20b&exclude=c+d&timeout=5s&x=%e2%82%ac")?;
        let query = Query::of(Some(&text));
        for name in ["verbose", "exclude", "timeout", "x", ""] {
            assert!(query.has(name) || query.first(name).is_none());
            assert!(query.first(name).is_none_or(|value| query.has_value(name, value)));
        }
        drop(net::Url::parse(&mutate_text(u, "http://user@[::1]:2379/a?b#c")?));
        Ok(Verdict::of(&read.ok_or(())))
    });
}

/// The JSON parser limits nesting, so deeply nested input cannot overflow the stack.
#[test]
fn brackets_take_no_stack() {
    for bracket in ["[", r#"{"a":"#] {
        assert_eq!(read_revision(bracket.repeat(1 << 20).as_bytes()), None);
    }
}
