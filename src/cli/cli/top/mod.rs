//! `uringlog top`: a live view of a broker.
//!
//! The figures are the `/status` of the broker's HTTP port. If the broker has no such port, some of
//! the figures are collected through Kafka's protocol, in the same JSON form.

mod by_http;
mod by_kafka;
pub(super) mod forward;
mod group;
mod lags;
mod screen;
mod view;

use std::cell::RefCell;
use std::io::{self, IsTerminal, Write};
use std::time::Duration;

use serde_json::Value;
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, timeout, timeout_at};

use self::by_http::ByHttp;
use self::by_kafka::ByKafka;
use self::screen::{Key, Screen};
use super::args::top::HttpAddress;
use super::args::top::{Sort, Top};
use super::command::{CommandError, Interrupt};
use super::command_config;
use super::output::{self, Output};
use crate::cli::suggestion::with_connection;
use crate::monitor::lock::Token;
use crate::monitor::status::ROWS_MAX;

const ROWS_DEFAULT: usize = 20;
/// The interval between redraws, which lets the view follow a resized terminal.
const REDRAW_EVERY: Duration = Duration::from_millis(200);
/// If a status takes longer than this, the view warns that its figures are old.
const LATE_AFTER: Duration = Duration::from_secs(5);
/// The longest time that a one-off view watches a group to diagnose it, because Kafka's protocol
/// has no history.
const WATCH_MAX: Duration = Duration::from_secs(30);

/// The parameters of a request for a status.
#[derive(Clone)]
struct Query {
    sort: Sort,
    limit: usize,
    /// The group whose details are shown, if any.
    group: Option<String>,
}

enum Sampler {
    Http(ByHttp),
    Kafka(Box<ByKafka>),
}

/// Shows a live view until the user quits, or prints one status if the output is not interactive.
///
/// # Errors
/// Fails if the first status can't be fetched. Later failures are shown in the view, and retried.
pub async fn run(options: &Top, out: &mut impl Write) -> Result<(), CommandError> {
    let output = options.server.output();
    let is_dumb = std::env::var_os("TERM").is_some_and(|term| term == "dumb");
    if io::stdout().is_terminal() && !(options.once || output.json || is_dumb) {
        return live(options, out).await;
    }
    let query = Query::of(options, ROWS_DEFAULT);
    let (mut source, mut status) = Sampler::open(options, &query).await?;
    if let Some(name) = &query.group {
        let began = Instant::now();
        let is_undecided = |source: &Sampler, status: &Value| {
            let is_open = matches!(source, Sampler::Kafka(kafka) if kafka.lags.is_undecided(name));
            is_open && status["group"]["cause"].is_null() && began.elapsed() < WATCH_MAX
        };
        if is_undecided(&source, &status) {
            output::say(&format!("watching the group for up to {} s", WATCH_MAX.as_secs()));
        }
        while is_undecided(&source, &status) {
            status = source.status(&query).await?;
        }
        if status["group"].is_null() {
            return Err(CommandError::Usage(absent(name)));
        }
    }
    let text = if output.json {
        format!("{status:#}")
    } else {
        lines(&status, &query, output, usize::MAX).join("\n")
    };
    output::print(out, &(text + "\n"))
}

fn absent(group: &str) -> String {
    format!("there is no group {group:?}; `uringlog group list` shows those that there are")
}

/// The overview, or the group that is open.
fn lines(status: &Value, query: &Query, output: Output, height: usize) -> Vec<String> {
    let Some(name) = &query.group else { return view::lines(status, output, height) };
    let mut lines = view::top(status, output, false);
    match &status["group"] {
        Value::Null => lines.push(output::printable(&with_connection(&absent(name)))),
        found => lines.extend(group::lines(found, output, height.saturating_sub(lines.len()))),
    }
    lines
}

async fn live(options: &Top, out: &mut impl Write) -> Result<(), CommandError> {
    let query = Query::of(options, screen::size().rows);
    let (mut source, first) = Sampler::open(options, &query).await?;
    // A status is stored with its query, so that the view changes only when the new figures have
    // arrived.
    let status = watch::Sender::new((first, query.clone()));
    let query = RefCell::new(query);
    let changed = Notify::new();
    let interval = Duration::from_millis(options.interval.0.unsigned_abs());
    let fail = |why: String| {
        status.send_modify(|(figures, _)| {
            figures["problems"] = [why].into();
            figures["lagging"] = Value::Null;
            figures["lagging_omitted"] = Value::Null;
        });
    };
    let mut polling = std::pin::pin!(async {
        loop {
            let _ = timeout(interval, changed.notified()).await;
            let began = Instant::now();
            let limit = Query::of(options, screen::size().rows).limit;
            let next_query = Query { limit, ..query.borrow().clone() };
            let mut request = std::pin::pin!(source.status(&next_query));
            let response = loop {
                match timeout(LATE_AFTER, &mut request).await {
                    Ok(response) => break response,
                    Err(_) => fail("Old figures: the broker is slow to answer".to_owned()),
                }
            };
            match response {
                Ok(response) => drop(status.send_replace((response, next_query.clone()))),
                Err(error) => {
                    fail(format!("Old figures: {error}"));
                    let _ = timeout_at(began + Duration::from_secs(1), changed.notified()).await;
                }
            }
        }
    });
    let mut interrupt = Interrupt::install()?;
    let mut changes = status.subscribe();
    let mut screen = Screen::enter(out)?;
    let mut selected = None;
    loop {
        let (mut shown, shown_query) = status.borrow().clone();
        let names = mark_selected(&mut shown, &mut selected);
        // The overview is in every status, so going back need not wait.
        let open =
            Query { group: query.borrow().group.as_ref().and(shown_query.group), ..shown_query };
        let lines = lines(&shown, &open, options.server.output(), screen::size().rows - 1);
        screen.draw(lines, query.borrow().keys())?;
        tokio::select! {
            () = &mut polling => {}
            _ = timeout(REDRAW_EVERY, changes.changed()) => {}
            () = interrupt.wait() => return Ok(()),
            Some(key) = screen.key() => {
                if matches!(key, Key::Quit) {
                    return Ok(());
                }
                if query.borrow_mut().handle_key(&key, &names, &mut selected) {
                    changed.notify_one();
                }
            }
        }
    }
}

/// Marks the selected group, which is the first unless another has been chosen and is still listed.
/// Returns the names of all listed groups.
fn mark_selected(status: &mut Value, selected: &mut Option<String>) -> Vec<String> {
    let Some(rows) = status["groups"].as_array_mut() else { return Vec::new() };
    let names: Vec<_> = rows.iter().map(|row| view::text(&row["group"]).to_owned()).collect();
    selected.take_if(|name| !names.contains(name));
    for (row, name) in rows.iter_mut().zip(&names) {
        row["selected"] = (Some(name) == selected.as_ref().or(names.first())).into();
    }
    names
}

impl Query {
    fn of(options: &Top, rows: usize) -> Query {
        let limit = options.limit.unwrap_or(rows.min(ROWS_MAX));
        Query { sort: options.sort, limit, group: options.group.clone() }
    }

    fn keys(&self) -> String {
        if self.group.is_some() {
            return "Esc: back   up, down: other groups   q: quit".to_owned();
        }
        let sort = self.sort.name();
        format!("partitions by {sort}  r: rate  s: size  up, down, Enter: open a group  q: quit")
    }

    /// Applies a key to the query and the selection. Returns whether a new status is needed.
    fn handle_key(&mut self, key: &Key, names: &[String], selected: &mut Option<String>) -> bool {
        let current = self.group.as_ref().or(selected.as_ref());
        let at = names.iter().position(|name| Some(name) == current).unwrap_or(0);
        let next = match key {
            Key::Up => names.get(at.saturating_sub(1)),
            Key::Down => names.get(at + 1),
            Key::Open if self.group.is_some() => None,
            Key::Open => names.get(at),
            Key::Sort(by) => {
                self.sort = *by;
                return true;
            }
            Key::Back | Key::Quit => return self.group.take().is_some(),
        };
        let Some(next) = next else { return false };
        *selected = Some(next.clone());
        let opens = self.group.is_some() || matches!(key, Key::Open);
        self.group = opens.then(|| next.clone());
        opens
    }
}

impl Sampler {
    /// Chooses the best source that responds, and returns it with its first status.
    async fn open(options: &Top, query: &Query) -> Result<(Sampler, Value), CommandError> {
        let token = Token::find(options.http_token_file.as_deref());
        let token = token.map_err(|error| CommandError::Usage(error.to_string()))?;
        let tls = command_config::tls(&options.server.server)?;
        if let Some(HttpAddress { address, is_https }) = options.http.clone() {
            let port = ByHttp { address, token, tls: is_https.then_some(tls) };
            return port.status(query).await.map(|status| (Sampler::Http(port), status));
        }
        let client = options.server.server.connect().await?;
        let cluster = client.metadata(Some(&[])).await?;
        let why = match ByHttp::named_by(&client, &cluster, token, tls).await {
            None => "they need the port of serve --http 127.0.0.1:9644".to_owned(),
            Some(port) => match port.status(query).await {
                Ok(status) if status["cluster_id"].as_str() == cluster.id.as_deref() => {
                    let is_missing = query.group.is_some() && status["group"].is_null();
                    if !(is_missing && status["cluster"].is_object()) {
                        return Ok((Sampler::Http(port), status));
                    }
                    "this broker does not coordinate the group".to_owned()
                }
                Ok(_) => format!("{} belongs to another broker", port.address),
                Err(error) => error.to_string(),
            },
        };
        let note = format!("No latencies or byte rates: {why}");
        let mut source = Sampler::Kafka(Box::new(ByKafka::start(client, note).await?));
        source.status(query).await.map(|status| (source, status))
    }

    async fn status(&mut self, query: &Query) -> Result<Value, CommandError> {
        match self {
            Sampler::Http(port) => port.status(query).await,
            Sampler::Kafka(broker) => broker.status(query).await,
        }
    }
}
