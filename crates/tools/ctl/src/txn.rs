//! `txn`: one atomic transaction, read from stdin in three blocks that end with an empty line.
//!
//! ```text
//!  mod("key1") > "0"          comparisons: version, create, mod, value, lease
//!                             (empty line)
//!  put key1 "new"             requests if all hold: put, get, del with their flags
//!
//!  get key1 --prefix          requests otherwise
//!
//! ```

use std::io::BufRead;

use base::go;
use cli::command::{Arg, Call, Command, Group, Parsed, find, parse};
use cli::failure::{self, Failure, Outcome};
use cli::flag::Flag;
use proto::etcdserverpb as pb;
use proto::etcdserverpb::compare::{CompareResult, CompareTarget, TargetUnion};
use proto::etcdserverpb::request_op::Request;

use super::global;
use super::print::{Output, print};
use super::{del, get, help, put};

pub(crate) static TXN: Command = Command {
    name: "txn",
    usage: "[options]",
    short: "Run several requests atomically, depending on conditions",
    long: "Run a transaction that is read from stdin.\n\n\
           The input has three blocks, and an empty line ends each block:\n\
           \x20 1. the conditions, one per line\n\
           \x20 2. the put, get and del commands to run if every condition holds\n\
           \x20 3. the put, get and del commands to run otherwise\n\n\
           A condition has the form TARGET(\"key\") OPERATOR \"value\". TARGET is value, \
           version,\n\
           create, mod or lease. OPERATOR is =, !=, < or >.\n\n\
           Unless stdin is a terminal, it is read to its end before the transaction is sent.",
    example: "# Create a key unless it exists, and otherwise print it\n\
              printf 'create(\"owner\") = \"0\"\\n\\nput owner me\\n\\nget owner\\n\\n' | \
              {tool} txn\n\
              # Type the blocks at prompts\n\
              {tool} txn -i",
    group: Group::KeyValue,
    flags: &[Flag::bool("interactive", "Prompt for each block").short('i')],
    run: Some(|call| Box::pin(run(call))),
    ..Command::EMPTY
};

/// The commands that a transaction may contain.
static OPERATIONS: Command =
    Command { commands: &[&put::PUT, &get::GET, &del::DEL], ..Command::EMPTY };

async fn run(call: &mut Call) -> Outcome {
    let [] = call.exactly("txn command does not accept argument")?;
    let settings = global::settings(call)?;
    let prompts = call.values.bool("interactive");
    let request = read(&mut std::io::stdin().lock(), prompts).await?;
    if cli::output::has_more_input()? {
        return Err(invalid(
            "text follows the third block; end each block with exactly one empty line",
        ));
    }
    let client = global::reach(&settings).await?;
    let response = client.send(&rpc::kv::TXN, &request).await?;
    global::printer(call).print(&Output::Txn(response))
}

fn invalid(reason: impl std::fmt::Display) -> Failure {
    Failure::new(failure::INVALID_INPUT, reason)
}

/// Reads the comparisons, the success requests and the failure requests from `input`.
pub(super) async fn read(input: &mut impl BufRead, prompts: bool) -> Outcome<pb::TxnRequest> {
    let prompt = |text: &[u8]| if prompts { print(text) } else { Ok(()) };
    let mut request = pb::TxnRequest::default();
    prompt(b"compares:\n")?;
    while let Some(line) = line(input)? {
        request.compare.push(comparison(&line)?);
    }
    prompt(b"success requests (get, put, del):\n")?;
    while let Some(line) = line(input)? {
        request.success.push(operation(&line).await?);
    }
    prompt(b"failure requests (get, put, del):\n")?;
    while let Some(line) = line(input)? {
        request.failure.push(operation(&line).await?);
    }
    Ok(request)
}

/// Reads the next line and trims it. Returns `None` for the empty line that ends a block.
fn line(input: &mut impl BufRead) -> Outcome<Option<Arg>> {
    let mut line = Vec::new();
    input.read_until(b'\n', &mut line).map_err(|error| invalid(go::error_text(&error)))?;
    if line.last() != Some(&b'\n') {
        return Err(invalid(
            "EOF\nHint: the input ends too early; end each of the three blocks with an empty line.",
        ));
    }
    let line = line.trim_ascii();
    Ok(if line.is_empty() { None } else { Some(line.to_vec()) })
}

/// Parses a `put`, `get` or `del` line.
async fn operation(line: &[u8]) -> Outcome<pb::RequestOp> {
    let shown = String::from_utf8_lossy(line);
    let unknown = || invalid(format!("invalid txn request: {shown}"));
    let words = split_words(line).map_err(invalid)?;
    if words.len() < 2 {
        return Err(invalid(format!("invalid txn compare request: {shown}")));
    }
    let (path, args) = find(&OPERATIONS, words).map_err(|_| unknown())?;
    let call = match parse(&path, Vec::new(), args) {
        Ok(Parsed::Call(call)) => call,
        Ok(Parsed::Help) => return Err(unknown()),
        Err(_) => {
            let Failure { code, text } = unknown();
            return Err(Failure { code, text: format!("{}\n{text}", help::usage(&path)) });
        }
    };
    call.reject_surplus()?;
    let request = match path[path.len() - 1].name {
        // The value cannot come from stdin, because stdin holds the transaction.
        "put" => Request::RequestPut(put::request(&call.values, &call.args, || Ok(Vec::new()))?),
        "get" => Request::RequestRange(get::request(&call.values, &call.args)?),
        "del" => Request::RequestDeleteRange(del::request(&call.values, &call.args).await?),
        _ => return Err(unknown()),
    };
    Ok(pb::RequestOp { request: Some(request) })
}

/// Splits a line at whitespace. `"..."` is one word with Go's escapes; `'...'` is one literal word.
pub(crate) fn split_words(line: &[u8]) -> Result<Vec<Arg>, &'static str> {
    let mut words = Vec::new();
    let mut rest = line;
    while let Some(first) = rest.first() {
        if first.is_ascii_whitespace() {
            rest = &rest[1..];
            continue;
        }
        let taken = match first {
            b'"' => double_quoted(rest),
            b'\'' => rest[1..].iter().position(|b| *b == b'\'').map(|end| end + 2),
            _ => Some(rest.iter().position(u8::is_ascii_whitespace).unwrap_or(rest.len())),
        };
        let taken = taken.ok_or("a quote is not closed; write a line break in a value as \\n")?;
        let (word, after) = rest.split_at(taken);
        words.push(match first {
            b'"' => go::scan_quoted(word)?.0,
            b'\'' => word[1..taken - 1].to_vec(),
            _ => word.to_vec(),
        });
        rest = after;
    }
    Ok(words)
}

/// The length of the double-quoted word at the start of `text`, or `None` if the quote is not
/// closed.
fn double_quoted(text: &[u8]) -> Option<usize> {
    let mut at = 1;
    loop {
        match text.get(at)? {
            b'"' => return Some(at + 1),
            b'\\' => at += 2,
            _ => at += 1,
        }
    }
}

/// Parses a comparison of the form `target("key") operator "value"`.
fn comparison(line: &[u8]) -> Outcome<pb::Compare> {
    let shown = String::from_utf8_lossy(line);
    let malformed = |why: String| invalid(format!("malformed comparison: {shown}{why}"));
    let open = line.iter().position(|b| *b == b'(').ok_or_else(|| malformed(String::new()))?;
    let target = String::from_utf8_lossy(&line[..open]).into_owned();
    let (mut key, mut operator) = (Vec::new(), String::new());
    let Some((value, rest)) = scan(&line[open + 1..], &mut key, &mut operator) else {
        let key = go::quote(&key);
        return Err(malformed(format!("; got {target}({key}) {operator} \"\"")));
    };
    if !rest.is_empty() {
        return Err(malformed(" (text follows the value; write one comparison per line)".into()));
    }
    let number = |base| {
        go::parse_int(&String::from_utf8_lossy(&value), base)
            .map_err(|_| invalid(format!("invalid txn compare request: {shown}")))
    };
    let (target, union) = match target.as_str() {
        "ver" | "version" => (CompareTarget::Version, TargetUnion::Version(number(10)?)),
        "c" | "create" => (CompareTarget::Create, TargetUnion::CreateRevision(number(10)?)),
        "m" | "mod" => (CompareTarget::Mod, TargetUnion::ModRevision(number(10)?)),
        "val" | "value" => (CompareTarget::Value, TargetUnion::Value(value.clone().into())),
        "lease" => (CompareTarget::Lease, TargetUnion::Lease(number(16)?)),
        _ => return Err(malformed(format!(" (unknown target {target})"))),
    };
    let result = match operator.as_str() {
        "=" => CompareResult::Equal,
        "!=" => CompareResult::NotEqual,
        ">" => CompareResult::Greater,
        "<" => CompareResult::Less,
        _ => return Err(malformed(format!(" (unknown operator {operator})"))),
    };
    Ok(pb::Compare {
        result: result as i32,
        target: target as i32,
        key: key.into(),
        range_end: Default::default(),
        target_union: Some(union),
    })
}

/// Finds the parts of a comparison as Go's `Sscanf("%q) %s %q")` does, and returns the value and
/// the text after it. Scanning stops at the first missing part; `key` and `operator` receive the
/// parts before it.
fn scan<'a>(text: &'a [u8], key: &mut Arg, operator: &mut String) -> Option<(Arg, &'a [u8])> {
    let text = text.trim_ascii_start();
    let (found, taken) = go::scan_quoted(text).ok()?;
    *key = found;
    let text = text[taken..].strip_prefix(b")")?;
    let text = text.first()?.is_ascii_whitespace().then(|| text.trim_ascii_start())?;
    let end = text.iter().position(u8::is_ascii_whitespace).unwrap_or(text.len());
    *operator = String::from_utf8_lossy(&text[..end]).into_owned();
    let text = text[end..].trim_ascii_start();
    go::scan_quoted(text).ok().map(|(value, taken)| (value, &text[taken..]))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parsed(text: &str) -> Outcome<pb::TxnRequest> {
        let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
        runtime.block_on(read(&mut text.as_bytes(), false))
    }

    #[test]
    fn words_are_split_as_by_a_shell() {
        for (line, words) in [
            ("put k \"a \\\"b\\n\"", vec!["put", "k", "a \"b\n"]),
            ("put k2 'x \\y'", vec!["put", "k2", "x \\y"]),
            ("  a\tb\"c d", vec!["a", "b\"c", "d"]),
            ("\"\" ''", vec!["", ""]),
        ] {
            let expected: Vec<Arg> = words.iter().map(|word| word.as_bytes().to_vec()).collect();
            assert_eq!(split_words(line.as_bytes()), Ok(expected), "{line}");
        }
        assert_eq!(split_words(b"put \"a\\zb\""), Err("invalid syntax"));
        for line in ["put k \"open x", "put k 'open x"] {
            assert!(split_words(line.as_bytes()).unwrap_err().starts_with("a quote is not closed"));
        }
    }

    #[test]
    fn a_transaction_is_read() {
        let request = parsed(
            "  mod(\"k\")   >   \"5\"\nlease(`l`) = \"1f\"\nval(\"v\") != \"x y\"\n\n\
             put k \"v\\x41\" --lease 1f --prev-kv\nget \"\" --prefix --limit 3\nd k\n\n\n",
        )
        .unwrap();
        assert_eq!(request.compare.len(), 3);
        assert_eq!(request.compare[0].result, CompareResult::Greater as i32);
        assert_eq!(request.compare[0].target_union, Some(TargetUnion::ModRevision(5)));
        assert_eq!(request.compare[1].key, "l");
        assert_eq!(request.compare[1].target_union, Some(TargetUnion::Lease(0x1f)));
        assert_eq!(request.compare[2].result, CompareResult::NotEqual as i32);
        let [put, get, del] = request.success.as_slice() else { panic!("{request:?}") };
        let Some(Request::RequestPut(put)) = &put.request else { panic!("{put:?}") };
        assert_eq!((&put.value[..], put.lease, put.prev_kv), (&b"vA"[..], 0x1f, true));
        let Some(Request::RequestRange(get)) = &get.request else { panic!("{get:?}") };
        assert_eq!((&get.key[..], &get.range_end[..], get.limit), (&b"\0"[..], &b"\0"[..], 3));
        assert!(matches!(del.request, Some(Request::RequestDeleteRange(_))));
        assert!(request.failure.is_empty());
    }

    #[test]
    fn invalid_input_gets_the_errors_of_etcdctl() {
        for (input, code, error) in [
            ("", 3, "EOF"),
            ("bad\n", 3, "malformed comparison: bad"),
            (
                "mod(\"k\")>\"0\"\n",
                3,
                "malformed comparison: mod(\"k\")>\"0\"; got mod(\"k\")  \"\"",
            ),
            ("mod(\"k\") > 0\n", 3, "malformed comparison: mod(\"k\") > 0; got mod(\"k\") > \"\""),
            (
                "val('k') > \"0\"\n",
                3,
                "malformed comparison: val('k') > \"0\"; got val(\"\")  \"\"",
            ),
            (
                "foo(\"k\") = \"x\"\n",
                3,
                "malformed comparison: foo(\"k\") = \"x\" (unknown target foo)",
            ),
            ("mod(\"k\") > \"x\"\n", 3, "invalid txn compare request: mod(\"k\") > \"x\""),
            ("\nput\n", 3, "invalid txn compare request: put"),
            ("\nblah x\n", 3, "invalid txn request: blah x"),
            ("\nput a\n", 128, "put command needs 1 argument and input from stdin or 2 arguments"),
            ("\n\nget k\n", 3, "EOF"),
        ] {
            let expected = Failure::new(code, error);
            let failure = parsed(input).unwrap_err();
            let first = format!("{}\n", failure.text.lines().next().unwrap());
            assert_eq!(Failure { text: first, ..failure }, expected, "{input:?}");
        }
    }
}
