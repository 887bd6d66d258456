//! `top`: shows the live traffic of a cluster.

use std::io::{self, IsTerminal as _};
use std::time::Duration;

use cli::command::{Call, Command, Group};
use cli::failure::{Outcome, bad_args};
use cli::flag::Flag;
use cli::output::print_raw;
use platform::text::for_terminal;
use proto::quorate::v1::{SlowRequest, TopRequest, TopResponse, Traffic};
use serde_json::{Value, json};

use super::screen::Screen;
use super::{Context, QUOTED, SEPARATOR, encoded, failed, text};

pub(crate) static TOP: Command = Command {
    name: "top",
    usage: "[prefix]",
    short: "Show live traffic by prefix and by user, and the slowest requests",
    long: "Show live traffic by prefix and by user, and the slowest requests.\n\n\
           The traffic of all members is added up. On a terminal, the screen is redrawn after\n\
           each interval; otherwise, and with --count, the intervals follow each other. -w json\n\
           prints one line for each. With etcd, only the writes by prefix are known.",
    example: "{tool} top\n\
              {tool} top /registry/ --depth 1 --interval 10s --count 1",
    group: Group::KeyValue,
    flags: &[
        Flag::int("count", "Exit after this many intervals; 0 means never").short('n'),
        Flag::int("depth", "Group keys by this many levels below the prefix").or("2"),
        Flag::duration("interval", "2s", "Time between reports"),
        Flag::int("limit", "Most rows in each table").or("10"),
        QUOTED,
        SEPARATOR,
    ],
    run: Some(|call| Box::pin(run(call))),
    ..Command::EMPTY
};

const INTERVAL_MIN: Duration = Duration::from_millis(100);
const INTERVAL_MAX: Duration = Duration::from_secs(60);
const DEPTH_MAX: i64 = 32;
const ROWS_MAX: i64 = 1000;

fn request(call: &Call) -> Outcome<TopRequest> {
    let interval = call.values.duration("interval");
    if !(INTERVAL_MIN..=INTERVAL_MAX).contains(&interval) {
        return Err(bad_args("--interval must be between 100ms and 1m"));
    }
    let at_most = |name, max: i64| match call.values.int(name) {
        number if (1..=max).contains(&number) => Ok(number),
        _ => Err(bad_args(format!("--{name} must be between 1 and {max}"))),
    };
    Ok(TopRequest {
        prefix: super::optional_prefix(call)?,
        separator: super::separator(call)?,
        depth: at_most("depth", DEPTH_MAX)?,
        interval_ms: interval.as_millis() as i64,
        limit: at_most("limit", ROWS_MAX)?,
    })
}

async fn run(call: &mut Call) -> Outcome {
    let (request, count) = (request(call)?, super::number(call, "count")?);
    cli::bar::disable();
    let context = Context::open(call, "").await?;
    let is_dumb = std::env::var_os("TERM").is_some_and(|term| term == "dumb");
    let redraws = count == 0 && io::stdout().is_terminal() && !is_dumb;
    let mut top = context.explorer.top(&request).await.map_err(failed)?;
    for _ in 0..if count == 0 { i64::MAX } else { count } {
        let report = top.next().await.map_err(failed)?;
        match (context.is_json, redraws) {
            (true, _) => context.print(&format!("{}\n", json(&report))),
            (false, true) => {
                let screen = Screen::of_stdout();
                let text = for_terminal(tables(&context, &report, screen).as_bytes());
                print_raw(screen.redraw(&text).as_bytes()).map_err(super::as_error)
            }
            (false, false) => context.print(&(tables(&context, &report, Screen::UNLIMITED) + "\n")),
        }?;
    }
    context.require_all(&request.prefix).await
}

fn tables(context: &Context, report: &TopResponse, screen: Screen) -> String {
    let seconds = report.interval_ms.max(1) as f64 / 1000.0;
    let columns = if report.is_writes_only { 2 } else { 6 };
    let row = |cells: [String; 6], name: &str| [&cells[..columns], &[name.to_owned()]].concat();
    // A long name displaces the bytes of events, and then those of reads.
    let table = |rows: &[Vec<String>]| screen.table(rows, columns, &[5, 3]);
    let head = |name| {
        let names = ["WRITES/s", "BYTES/s", "READS/s", "BYTES/s", "EVENTS/s", "BYTES/s"];
        row(names.map(str::to_owned), name)
    };
    let line = |it: &Traffic, name: &str| {
        let rate = |count: i64| format!("{:.1}", count as f64 / seconds);
        let size = |bytes: i64| text::size((bytes as f64 / seconds) as i64);
        let cells = [
            rate(it.writes),
            size(it.write_bytes),
            rate(it.reads),
            size(it.read_bytes),
            rate(it.watch_events),
            size(it.watch_bytes),
        ];
        row(cells, name)
    };
    let scope = if report.is_writes_only { "; etcd reveals only writes" } else { "" };
    let mut out = format!("Traffic in the last {seconds:.1} s{scope}\n");
    out.extend(
        report.warnings.iter().map(|it| format!("Warning: {}\n", text::line(it.as_bytes()))),
    );
    let total = report.total.clone().unwrap_or_default();
    let mut rows = vec![head("PREFIX"), line(&total, "(in total)")];
    rows.extend(report.prefixes.iter().map(|it| match it.name.is_empty() {
        true => line(it, "(all keys)"),
        false => line(it, &context.show(&it.name)),
    }));
    out += &table(&rows);
    if report.users.iter().any(|it| !it.name.is_empty()) {
        let mut rows = vec![head("USER")];
        rows.extend(report.users.iter().map(|it| line(it, &user(&it.name))));
        out += &format!("\n{}", table(&rows));
    }
    if !report.slowest.is_empty() {
        let names = ["SLOWEST", "RESPONSE", "METHOD", "USER", "CLIENT", "KEY"];
        let mut rows = vec![names.map(str::to_owned).to_vec()];
        rows.extend(report.slowest.iter().map(|it| slow_row(context, it)));
        // A long key displaces the client, and then the size of the response.
        out += &format!("\n{}", screen.table(&rows, 2, &[4, 1]));
    }
    out
}

fn user(name: &[u8]) -> String {
    if name.is_empty() { "(no user)".to_owned() } else { text::word(name) }
}

fn slow_row(context: &Context, request: &SlowRequest) -> Vec<String> {
    let keys = match (&request.key[..], &request.range_end[..]) {
        ([], []) => String::new(),
        (key, []) => context.show(key),
        (key, end) => format!("{} to {}", context.show(key), context.show(end)),
    };
    vec![
        format!("{:.1} ms", request.duration_us as f64 / 1000.0),
        text::size(request.response_bytes),
        text::line(request.method.as_bytes()),
        user(request.user.as_bytes()),
        text::line(request.client.as_bytes()),
        keys,
    ]
}

fn json(report: &TopResponse) -> Value {
    let traffic = |it: &Traffic| {
        json!({
            "name": encoded(&it.name),
            "name_text": text::word(&it.name),
            "writes": it.writes,
            "write_bytes": it.write_bytes,
            "reads": it.reads,
            "read_bytes": it.read_bytes,
            "watch_events": it.watch_events,
            "watch_bytes": it.watch_bytes,
        })
    };
    let slow = |it: &SlowRequest| {
        json!({
            "method": it.method,
            "key": encoded(&it.key),
            "key_text": text::word(&it.key),
            "range_end": encoded(&it.range_end),
            "user": it.user,
            "client": it.client,
            "duration_us": it.duration_us,
            "response_bytes": it.response_bytes,
        })
    };
    json!({
        "interval_ms": report.interval_ms,
        "is_writes_only": report.is_writes_only,
        "warnings": report.warnings,
        "total": traffic(&report.total.clone().unwrap_or_default()),
        "prefixes": report.prefixes.iter().map(traffic).collect::<Value>(),
        "users": report.users.iter().map(traffic).collect::<Value>(),
        "slowest": report.slowest.iter().map(slow).collect::<Value>(),
    })
}
