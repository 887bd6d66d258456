//! Fuzzes the parser of locations with almost valid input. `fuzz_decoders` explains how to run
//! longer and how to reproduce a failure.

use fuzz_decoders::{Verdict, fuzz, mutate_text};
use object_store::path::Path;

use crate::Location;

#[test]
fn an_accepted_location_is_usable() {
    let samples = [
        "s3://bucket/a b/%41?endpoint=http://127.0.0.1:9000/s3&region=eu-1&checksum=none",
        "az://container/x?account=a1&endpoint=https://[::1]",
        "file://localhost/var/backup",
    ];
    fuzz("backup locations", |u| {
        let sample = u.choose(&samples)?;
        let parsed = Location::parse(&mutate_text(u, sample)?);
        if let Ok(location) = &parsed {
            let is_directory = location.service.is_none();
            assert!(is_directory || Path::parse(&location.prefix).is_ok(), "{location:?}");
            let endpoint = location.options.endpoint.as_deref();
            assert!(endpoint.is_none_or(|url| url.parse::<http::Uri>().is_ok()), "{location:?}");
        }
        Ok(Verdict::of(&parsed))
    });
}
