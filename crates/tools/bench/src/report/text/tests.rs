//! Tests of the text summary with known latencies.

use super::*;

use std::time::Duration;

use crate::tally::Tally;

fn section(micros: impl IntoIterator<Item = u64>) -> Section {
    let mut tally = Tally::default();
    for (index, micros) in micros.into_iter().enumerate() {
        tally.add(Duration::from_millis(index as u64 * 100), Duration::from_micros(micros));
    }
    let began = SystemTime::UNIX_EPOCH + Duration::from_secs(1_700_000_000);
    Section::new("put", tally, began, Duration::from_secs(2))
}

#[test]
fn a_summary_has_the_layout_of_etcds_tool() {
    let mut section =
        section([1000, 1900, 2900, 3900, 4900, 5900, 6900, 7900, 8900, 11_000, 11_000, 11_000]);
    section.tally.fail("etcdserver: too many requests");
    // Apart from the numbers, these lines are the output of `benchmark --sample`.
    let expected = "
Summary:
  Total:\t2.0000 secs.
  Slowest:\t0.0110 secs.
  Fastest:\t0.0010 secs.
  Average:\t0.0064 secs.
  Stddev:\t0.0034 secs.
  Requests/sec:\t6.0000

Response time histogram:
  0.0010 [1]\t|∎∎∎∎∎∎∎∎∎∎∎∎∎
  0.0020 [1]\t|∎∎∎∎∎∎∎∎∎∎∎∎∎
";
    let text = summary(&section, false, true);
    assert!(text.starts_with(expected), "{text}");
    for part in [
        "\n  0.0110 [3]\t|∎∎∎∎∎∎∎∎∎∎∎∎∎∎∎∎∎∎∎∎∎∎∎∎∎∎∎∎∎∎∎∎∎∎∎∎∎∎∎∎\n\nLatency distribution:\n  10% in 0.0029 ",
        "secs.\n  90% in 0.0110 secs.\n\nSample in one second",
        "\n1700000000,1ms,5.52ms,11ms,10\n1700000001,11ms,11ms,11ms,2\n\n\nError distribution:\n  \
         [1]\tetcdserver: too many requests\n",
    ] {
        assert!(text.contains(part), "{part} in {text}");
    }
    assert_eq!(summary(&self::section([]), false, false), "", "without requests");
}

#[test]
fn precise_numbers_are_those_of_go() {
    for (value, text) in [
        (0.0, "0"),
        (100_000.0, "100000"),
        (123_456.0, "123456"),
        (1_234_567.25, "1.23456725e+06"),
        (1e20, "1e+20"),
        (0.000_12, "0.00012"),
        (0.000_012_3, "1.23e-05"),
        (12_345.678, "12345.678"),
    ] {
        assert_eq!(shortest(value), text);
    }
    assert!(
        summary(&section([250_000]), true, false).contains("  Total:\t2 secs.\n  Slowest:\t0.25 ")
    );
}
