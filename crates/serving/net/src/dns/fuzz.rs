//! Fuzzes the DNS parsers with almost valid input. `fuzz_decoders` explains how to run longer and
//! how to reproduce a failure.

use fuzz_decoders::{Verdict, fuzz, mutate, mutate_text};
use hickory_proto::op::Message;
use hickory_proto::rr::{RData, RecordType};

use super::host_name;
use super::response::{Failure, Response};
use super::settings::Settings;
use super::tests::{query, reply, srv};

const HOSTS: [&str; 5] = ["a.example.com", "b", "", "with space", "_x-1.example.com"];

#[test]
fn answers_are_read_or_refused() {
    fuzz("DNS answers", |u| {
        let asked = query(1, "_etcd-server._tcp.example.com", RecordType::SRV);
        let records = vec![srv(1, 1, u.choose(&HOSTS)?), srv(2, 2, u.choose(&HOSTS)?)];
        let mut bytes = reply(&asked, records, |_| {});
        if u.ratio(3_u8, 4)? {
            mutate(u, &mut bytes)?;
        }
        let request = Message::from_vec(&asked).expect("a question");
        let response = Response::read(&bytes, &request).ok_or(Failure::Timeout);
        let response = response.and_then(|response| response.records);
        for record in response.iter().flatten() {
            if let RData::SRV(srv) = record
                && let Some(host) = host_name(&srv.target)
            {
                assert!(crate::Url::parse(&format!("http://{host}:1")).is_ok(), "{host}");
            }
        }
        Ok(Verdict::of(&response))
    });
}

#[test]
fn settings_of_the_system_are_bounded() {
    fuzz("resolv.conf", |u| {
        let text = "# c\nnameserver 10.0.0.1\nnameserver ::1\nsearch a.b c.d\n\
                    options ndots:3 timeout:2 attempts:9\n";
        let settings = Settings::parse(&mutate_text(u, text)?);
        assert!((1..=3).contains(&settings.servers.len()));
        assert!(settings.search.len() <= 256 && settings.ndots <= 15);
        assert!((1..=30).contains(&settings.timeout.as_secs()));
        assert!((1..=5).contains(&settings.attempts));
        let is_default = settings.servers == Settings::default().servers;
        Ok(if is_default { Verdict::Refused } else { Verdict::Taken })
    });
}
