//! Fuzzes the record of a member, whose text comes partly from clients.

use fuzz_decoders::{Verdict, fuzz, int, mutate};
use prost::Message as _;
use proto::quorate::v1::Trouble;

use super::tests::{INACTIVE, PROBER, line, of, recording, sync};
use crate::needs_action;

#[test]
fn any_record_gives_only_printable_advice() {
    let lines = vec![
        line(INACTIVE, 9, &[("peer-id", "2"), ("error", "connection refused")]),
        line(PROBER, 5, &[("remote-peer-id", "3"), ("error", "x509: certificate has expired")]),
        line("request refused", 1, &[("user-name", "ann"), ("remedy", "run `this`")]),
        line("request stats", 4_000, &[("response type", "/etcdserverpb.KV/Put")]),
    ];
    let valid = recording(1, 3_000, lines, vec![sync(false, 900, 6), sync(true, 2_000, 1)]);
    let valid = valid.readings().trouble.as_ref().unwrap().encode_to_vec();
    let quiet = |id| recording(id, 3_000, Vec::new(), Vec::new());
    fuzz("records of trouble", |u| {
        let mut bytes = valid.clone();
        mutate(u, &mut bytes)?;
        let Ok(mut trouble) = Trouble::decode(&*bytes) else { return Ok(Verdict::Refused) };
        let lines = trouble.lines.iter_mut();
        let lines = lines.flat_map(|it| [&mut it.count, &mut it.first_age_ms, &mut it.last_age_ms]);
        let syncs = trouble.syncs.iter_mut();
        let syncs = syncs.flat_map(|it| [&mut it.count, &mut it.age_ms, &mut it.duration_ms]);
        for number in lines.chain(syncs).chain([&mut trouble.start_age_ms]) {
            if u.ratio(1, 6)? {
                *number = int(u)?.cast_signed();
            }
        }
        let found = of(vec![quiet(1).reading(|it| it.trouble = Some(trouble)), quiet(2), quiet(3)]);
        assert!(!found.findings.iter().any(needs_action));
        let texts = found.findings.iter().flat_map(|it| {
            let steps = it.remedy.iter().map(|step| &step.text);
            it.evidence.iter().chain([&it.summary]).chain(steps)
        });
        for text in texts.chain(&found.also_logged).chain(&found.unchecked) {
            assert!(!text.contains(char::is_control), "{text:?}");
        }
        Ok(Verdict::Taken)
    });
}
