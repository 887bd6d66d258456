//! Tests of every rule about locks, with correct and with wrong histories.

use super::super::model::fixtures::*;
use super::*;

const ANN: &str = "lock/0/1";
const BOB: &str = "lock/0/2";
const GUARDED: &str = "fenced/lock/0/";

/// Ann enqueues at revision 2 and Bob at revision 3. `calls` follow at 105, 205 ms and so on.
fn verdict(calls: &[Call], holds: &[Hold]) -> Result<(), String> {
    let mut builder = Builder::new();
    builder.call(1, 0, 2, grant(1, 5)).call(2, 2, 4, grant(2, 5));
    builder.call(1, 4, 6, put_leased(ANN, 1)).call(2, 6, 8, put_leased(BOB, 2));
    for (at, call) in (1..).zip(calls) {
        builder.call(3, 100 * at, 100 * at + 10, call.clone());
    }
    let history = History { holds: holds.to_vec(), ..builder.finish() };
    check(&history, &Truth::of(&history.log).unwrap()).map_err(|violation| violation.what)
}

fn hold(key: &'static str, created: i64, acquired: u64, released: Option<u64>) -> Hold {
    let (client, acquired, released) = (ClientId(created as u32), ms(acquired), released.map(ms));
    Hold { client, key: key.into(), created, acquired, released }
}

#[test]
fn a_lock_passes_on_after_a_release_or_the_end_of_its_lease() {
    let bob = hold(BOB, 3, 110, None);
    assert_eq!(verdict(&[delete(ANN, "")], &[hold(ANN, 2, 10, Some(100)), bob.clone()]), Ok(()));
    assert_eq!(verdict(&[revoke(1)], &[hold(ANN, 2, 10, None), bob]), Ok(()));
}

#[test]
fn a_second_holder_is_found() {
    let holds = [hold(ANN, 2, 10, None), hold(BOB, 3, 50, None)];
    assert!(verdict(&[revoke(1)], &holds).unwrap_err().contains("still ahead"));
    let holds = [hold(ANN, 2, 10, Some(150)), hold(BOB, 3, 110, None)];
    assert!(verdict(&[delete(ANN, "")], &holds).unwrap_err().contains("its lease lived"));
}

#[test]
fn a_waiter_that_overtakes_is_found() {
    assert!(verdict(&[], &[hold(BOB, 3, 50, None)]).unwrap_err().contains("still ahead"));
    // A key that is created again goes to the end of the queue.
    let again = [delete(ANN, ""), put_leased(ANN, 1)];
    assert!(verdict(&again, &[hold(ANN, 5, 300, None)]).unwrap_err().contains("still ahead"));
    assert!(verdict(&again, &[hold(ANN, 2, 300, None)]).unwrap_err().contains("was deleted"));
    assert!(verdict(&again, &[hold(ANN, 3, 300, None)]).unwrap_err().contains("no such key"));
}

#[test]
fn a_waiter_whose_lease_has_ended_in_the_queue_is_found() {
    let holds = [hold(BOB, 3, 300, None)];
    assert!(verdict(&[revoke(2), revoke(1)], &holds).unwrap_err().contains("before its turn"));
    assert_eq!(verdict(&[revoke(1), revoke(2)], &holds), Ok(()));
}

#[test]
fn a_write_of_a_former_or_future_holder_is_found() {
    let holds = [hold(ANN, 2, 10, None)];
    assert_eq!(verdict(&[put(GUARDED, "2"), revoke(1), put(GUARDED, "3")], &holds), Ok(()));
    for calls in [vec![revoke(1), put(GUARDED, "2")], vec![put(GUARDED, "3")]] {
        assert!(verdict(&calls, &holds).unwrap_err().contains("is fenced by"));
    }
}

#[test]
fn a_waiter_without_its_turn_is_found() {
    let holds = [hold(BOB, 3, 10, Some(20)), hold(ANN, 2, 50, None)];
    let clients = [ClientId(2), ClientId(3)];
    assert_eq!(still_waiting(&holds, &clients, ms(10)), None);
    assert_eq!(still_waiting(&holds, &clients, ms(30)), Some(ClientId(3)));
}
