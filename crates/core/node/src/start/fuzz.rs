//! Fuzzes the records of a start, which come from peers and from the data directory.

use base::{ClusterId, MemberId};
use fuzz_decoders::{Verdict, fuzz, mutate_text};

use super::{Record, StampRecord, Stamps, Status, Testimony};
use crate::join::tests::settings;

const TESTIMONY: &str = r#"{"history":{"cluster":8,"origin":{"revision":5,"digest":6},
    "is_required":true,"revision":9,"founding":{"member":1,"stamps":{"1":11,"2":12},
    "started":[1,2],"is_blank":false,"evicted":[3]},"is_leader":true},"token":4}"#;

const STAMPS: &str = r#"{"stamps":{"1":11,"2":12},"is_successor":true,"evicted":[3]}"#;

const JOIN_RECORD: &str = r#"{"nonce":1,"founders":{"fingerprint":2,"nonces":[1,3],"cluster":8,
    "raised":7},"token":4,"seen":8,"joining":8,"had_force_flag":false,"restore":{"source":"a.db",
    "fingerprint":2,"content":{"revision":5,"bump":1000,"checksum":6},"raised":7}}"#;

#[test]
fn records_of_a_start_are_refused_or_judged_alike_on_both_sides() {
    fuzz("records of a start", |u| {
        let mut texts = [TESTIMONY, TESTIMONY, STAMPS, JOIN_RECORD].map(str::to_owned);
        let changed = &mut texts[u.choose_index(4)?];
        *changed = mutate_text(u, changed)?;
        let (Ok(Testimony { history: one, .. }), Ok(Testimony { history: other, .. })) =
            (serde_json::from_str(&texts[0]), serde_json::from_str(&texts[1]))
        else {
            return Ok(Verdict::Refused);
        };
        let (Ok(stamps), Ok(record)) = (
            serde_json::from_str::<StampRecord>(&texts[2]),
            serde_json::from_str::<Record>(&texts[3]),
        ) else {
            return Ok(Verdict::Refused);
        };
        assert_eq!(one.compare(&other).is_ok(), other.compare(&one).is_ok(), "{texts:?}");
        assert!(one.admit(&other).err().is_none_or(|it| !it.to_string().contains('\n')));
        let mut stamps = Stamps::resume(MemberId(1), stamps);
        other.founding.iter().for_each(|it| stamps.meet(it));
        let stored = serde_json::to_string(stamps.record()).unwrap();
        assert_eq!(serde_json::from_str::<StampRecord>(&stored).unwrap(), *stamps.record());
        let status = record.status(&settings(), u.arbitrary::<bool>()?.then_some(ClusterId(8)));
        let sent = serde_json::to_string(&status).unwrap();
        assert_eq!(serde_json::from_str::<Status>(&sent).unwrap(), status);
        Ok(Verdict::Taken)
    });
}
