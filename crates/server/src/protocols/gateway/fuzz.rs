//! Fuzzes the gateway with almost valid headers and paths. `fuzz_decoders` explains how to run
//! longer and how to reproduce a failure.

use fuzz_decoders::{Verdict, fuzz, int, mutate_text};
use grpc::plain::Path;
use http::{HeaderMap, HeaderName, HeaderValue, Uri};
use net::RemoteAddress;
use proto::method::Info;

use super::headers;
use super::path::{self, Target};

#[test]
fn paths_and_headers_are_refused_or_read() {
    fuzz("gateway requests", |u| {
        let text = mutate_text(u, "/v3beta/kv/../kv/r%61nge?a=b")?;
        if let Ok(uri) = text.parse::<Uri>()
            && let Some(target) = Path::of(&uri).and_then(|path| path::target(&uri, &path))
        {
            match target {
                Target::Path(path) => drop(Info::of_route(&path)),
                Target::Redirect(there) => {
                    // A redirect must not lead to another redirect.
                    let there: Uri = there.parse().expect("a path again");
                    let again = path::target(&there, &Path::of(&there).expect("valid escapes"));
                    assert!(!matches!(again, Some(Target::Redirect(_))), "{text}");
                }
            }
        }
        let mut given = HeaderMap::new();
        let timeout = format!("{}{}", int(u)?.cast_signed(), u.choose(&["H", "S", "n", "x"])?);
        for (name, value) in [
            ("grpc-timeout", timeout.as_str()),
            ("grpc-metadata-token", "t"),
            ("grpc-metadata-x-bin", "YWI="),
            ("te", "trailers"),
        ] {
            let (name, value) = (mutate_text(u, name)?, mutate_text(u, value)?);
            if let (Ok(name), Ok(value)) =
                (HeaderName::try_from(name), HeaderValue::try_from(value))
            {
                given.append(name, value);
            }
        }
        Ok(Verdict::of(&headers::read(&given, Some("h"), RemoteAddress::Unix)))
    });
}
