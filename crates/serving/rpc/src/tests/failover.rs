//! Tests what a cluster repeats after each error, and how its watches and renewals resume.

use std::collections::VecDeque;
use std::io;
use std::time::Duration;

use proto::Rejected;
use proto::etcdserverpb::watch_request::RequestUnion;
use proto::etcdserverpb::{AuthenticateRequest, ResponseHeader, WatchRequest, WatchResponse};
use proto::mvccpb::Event;
use tokio::time::Instant;

use super::*;
use crate::status::{Cause, grpc_text};
use crate::{Balanced, Cluster, Lost, Renewer, Repeat, Retries, Watch};

fn sent_by_member(reason: &Rejected) -> Status {
    let (code, text) = reason.status();
    Status::new(Code::from_i32(code.number()), text)
}

/// The messages of a response, and the status that ends it.
type Reply = (Vec<Vec<u8>>, Status);

fn reply(messages: &[impl prost::Message]) -> Reply {
    (messages.iter().map(prost::Message::encode_to_vec).collect(), Status::ok(""))
}

fn token(token: &str) -> Reply {
    reply(&[AuthenticateResponse { header: None, token: token.to_owned() }])
}

fn rejection(reason: &Rejected) -> Reply {
    (Vec::new(), sent_by_member(reason))
}

/// A cluster whose member gives `replies` in order and then falls silent, and the first message of
/// each request.
fn scripted(credentials: Option<Credentials>, replies: Vec<Reply>) -> (Cluster, Sent) {
    let (sent, replies) = (Sent::default(), Mutex::new(VecDeque::from(replies)));
    let log = Arc::clone(&sent);
    let client = Client::over(move |request| {
        let (log, reply) = (Arc::clone(&log), replies.lock().unwrap().pop_front());
        Box::pin(async move {
            let (head, mut body) = request.into_parts();
            let first = body.frame().await.unwrap()?.into_data().unwrap();
            log.lock().unwrap().push((head, first.slice(5..)));
            let Some((messages, status)) = reply else { return std::future::pending().await };
            let messages = messages.iter().map(|message| framed(message)).collect();
            Ok(response(messages, status.code(), status.message()))
        })
    });
    let members = Arc::new(Balanced { client, endpoints: 1 });
    let retries = Retries { pause: Duration::ZERO, ..Retries::GO_CLIENT };
    (Cluster { members, login: credentials.map(Login::new).map(Arc::new), retries }, sent)
}

fn user() -> Option<Credentials> {
    Some(Credentials::password("u".to_owned(), "p".to_owned()))
}

/// The method and the token of each request.
fn calls(sent: &Sent) -> Vec<String> {
    let describe = |(head, _): &(http::request::Parts, Bytes)| {
        let token = head.headers.get("token").map_or("-", |token| token.to_str().unwrap());
        format!("{} {token}", head.uri.path().rsplit('/').next().unwrap())
    };
    sent.lock().unwrap().iter().map(describe).collect()
}

/// Returns `+` if a request that meets `error` once is repeated, and `-` if not. `?` follows if the
/// caller learns that the first attempt may have been applied.
async fn outcome(error: &Status, repeat: Repeat, is_persistent: bool) -> &'static str {
    let (mut cluster, _) = scripted(user(), vec![token("a"), token("b")]);
    cluster.retries.is_persistent = is_persistent;
    let error = Mutex::new(Some(error.clone()));
    let send = |_| -> crate::Pending<'static, ()> {
        Box::pin(std::future::ready(error.lock().unwrap().take().map_or(Ok(()), Err)))
    };
    match cluster.run(repeat, &send).await {
        Ok(answer) if answer.is_repeated => "+?",
        Ok(_) => "+",
        Err(failure) if failure.is_unclear => "-?",
        Err(_) => "-",
    }
}

/// The columns are a read, an idempotent write and any other write: first of a command with one
/// endpoint, then of a persistent caller such as the recipes. The last is a broken stream.
#[tokio::test]
async fn each_error_has_one_cause_that_decides_what_is_repeated() {
    use Cause::*;
    let member = |reason| sent_by_member(&reason);
    let proxy = |reason: Rejected| Status::unknown(reason.text());
    let reset = || io::Error::from(io::ErrorKind::ConnectionReset);
    let refused = || Status::from_error(tonic::ConnectError(reset().into()).into());
    let (stops, unclear) = ("- - - | - - - | -", "+ +? -? | + +? -? | +");
    for (error, cause, expected) in [
        (member(Rejected::InvalidAuthToken), OutdatedToken, "+ + + | + + + | +"),
        (member(Rejected::AuthOldRevision), OutdatedToken, "+ + + | + + + | +"),
        (member(Rejected::UserEmpty), NoToken, "+ + + | + + + | +"),
        (refused(), Unsent, "+ + + | + + + | +"),
        (member(Rejected::NotSupportedForLearner), Learner, "- - - | + + + | -"),
        (member(Rejected::TooManyRequests), Busy, "- - - | + + + | +"),
        (member(Rejected::NoLeader), NoLeader, "+ + - | + + + | +"),
        (member(Rejected::Timeout), Interrupted, unclear),
        (proxy(Rejected::Timeout), Interrupted, unclear),
        (member(Rejected::LeaderChanged), Interrupted, unclear),
        (member(Rejected::Stopped), Interrupted, unclear),
        (member(Rejected::DeadlineExceeded), Interrupted, unclear),
        (member(Rejected::Canceled), Interrupted, unclear),
        (Status::from_error(reset().into()), Interrupted, unclear),
        (Status::unknown("raft proposal dropped"), Unknown, "- -? -? | + +? -? | +"),
        (Status::internal("Missing response message."), Unknown, "- -? -? | + +? -? | +"),
        (member(Rejected::PermissionDenied), Refused, stops),
        (proxy(Rejected::PermissionDenied), Refused, stops),
        (member(Rejected::AuthFailed), Refused, stops),
        (member(Rejected::NoPasswordUser), Refused, stops),
        (member(Rejected::NoSpace), Refused, stops),
        (member(Rejected::Compacted), Refused, stops),
        (member(Rejected::LeaseNotFound), Refused, stops),
        (member(Rejected::MemberNotEnoughStarted), Refused, stops),
        (Status::unimplemented("unknown service"), Refused, stops),
    ] {
        let mut row = Vec::new();
        for is_persistent in [false, true] {
            for repeat in [Repeat::Read, Repeat::Idempotent, Repeat::Never] {
                row.push(outcome(&error, repeat, is_persistent).await);
            }
            row.push("|");
        }
        row.push(if scripted(user(), vec![]).0.can_recover(cause) { "+" } else { "-" });
        assert_eq!((Cause::of(&error), row.join(" ").as_str()), (cause, expected), "{error}");
    }
}

#[tokio::test]
async fn only_a_password_can_replace_a_token() {
    for (credentials, reason, attempts) in [
        (Some(Credentials::Token("t".to_owned())), Rejected::InvalidAuthToken, 1),
        (None, Rejected::UserEmpty, 1),
        // A client with a certificate gets this error while roles change.
        (None, Rejected::AuthOldRevision, Retries::GO_CLIENT.attempts_max),
    ] {
        let (cluster, sent) = scripted(credentials, vec![rejection(&reason); 200]);
        let failure = cluster.call(&PUT, &PutRequest::default(), Repeat::Never).await.unwrap_err();
        assert_eq!((failure.status.message(), calls(&sent).len()), (reason.text(), attempts));
    }
}

#[tokio::test]
async fn a_write_stays_unclear_when_a_later_attempt_is_refused() {
    let replies = vec![rejection(&Rejected::Timeout), rejection(&Rejected::LeaseNotFound)];
    let (cluster, _) = scripted(None, replies);
    let failure = cluster.call(&PUT, &PutRequest::default(), Repeat::Idempotent).await.unwrap_err();
    assert_eq!((failure.cause, failure.is_unclear), (Cause::Refused, true));
}

#[tokio::test]
async fn a_login_is_repeated_before_any_write_and_tries_the_literal_password_once() {
    let (user, password) = ("u".to_owned(), "p".to_owned());
    let credentials = Credentials::Password { user, password, literal: Some("p ".to_owned()) };
    let (timeout, wrong) = (rejection(&Rejected::Timeout), rejection(&Rejected::AuthFailed));
    let outdated = rejection(&Rejected::InvalidAuthToken);
    let replies = vec![timeout, wrong.clone(), token("a"), outdated, wrong.clone(), wrong];
    let (cluster, sent) = scripted(Some(credentials), replies);
    let failure = cluster.call(&PUT, &PutRequest::default(), Repeat::Never).await.unwrap_err();
    assert_eq!((failure.is_login, failure.is_unclear), (true, false));
    assert_eq!(calls(&sent)[3], "Put a");
    sent.lock().unwrap().remove(3);
    let password =
        |(_, body): &(_, Bytes)| AuthenticateRequest::decode(&body[..]).unwrap().password;
    assert_eq!(
        Vec::from_iter(sent.lock().unwrap().iter().map(password)),
        ["p", "p", "p ", "p", "p "]
    );
}

#[tokio::test]
async fn a_watch_resumes_after_its_creation_its_last_event_or_its_progress() {
    let at = |revision| WatchResponse {
        header: Some(ResponseHeader { revision, ..ResponseHeader::default() }),
        ..WatchResponse::default()
    };
    let created = |revision| WatchResponse { created: true, ..at(revision) };
    let kv = Some(KeyValue { mod_revision: 7, ..KeyValue::default() });
    let event = WatchResponse { events: vec![Event { kv, ..Event::default() }], ..at(9) };
    let cancel_reason = grpc_text(16, Rejected::InvalidAuthToken.text());
    let streams = [
        reply(&[created(5)]),
        reply(&[created(9), event.clone()]),
        reply(&[WatchResponse { canceled: true, cancel_reason, ..created(20) }]),
        reply(&[created(20), at(20)]),
        reply(&[created(30), WatchResponse { canceled: true, compact_revision: 25, ..at(30) }]),
    ];
    let replies = streams.into_iter().zip(["a", "b", "c", "d", "e"]);
    let (cluster, sent) =
        scripted(user(), replies.flat_map(|(it, name)| [token(name), it]).collect());
    let mut watch = Watch::range(&cluster, "k".into(), Bytes::new(), 0);
    assert_eq!(watch.next().await.unwrap(), Some(event));
    assert_eq!(watch.next().await.unwrap(), None);
    assert_eq!(calls(&sent)[9], "Watch e");
    let start =
        |(_, body): &(_, Bytes)| match WatchRequest::decode(&body[..]).unwrap().request_union {
            Some(RequestUnion::CreateRequest(create)) => create.start_revision,
            other => panic!("{other:?}"),
        };
    let starts = Vec::from_iter(sent.lock().unwrap().iter().skip(1).step_by(2).map(start));
    assert_eq!(starts, [0, 6, 8, 8, 21]);
}

#[tokio::test]
async fn a_renewal_outlasts_every_error_until_its_deadline_or_the_end_of_the_lease() {
    let ttl = |ttl| reply(&[LeaseKeepAliveResponse { ttl, ..LeaseKeepAliveResponse::default() }]);
    let denied = || rejection(&Rejected::PermissionDenied);
    let next = async |replies, seconds| {
        let deadline = Instant::now() + Duration::from_secs(seconds);
        Renewer::new(&scripted(None, replies).0, 1).next(deadline).await
    };
    assert_eq!(next(vec![denied(), ttl(5)], 600).await.unwrap().ttl, 5);
    assert!(matches!(next(vec![denied(), ttl(0)], 600).await, Err(Lost::Ended)));
    assert!(matches!(next(vec![], 1).await, Err(Lost::Expired(None))));
}
