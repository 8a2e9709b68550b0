//! `uringlog top`: a live view of a broker.
//!
//! The figures are the `/status` of the broker's HTTP port. Where there is none, Kafka's protocol
//! gives a part of them in the same form.

mod by_http;
mod by_kafka;
mod screen;
mod view;

use std::cell::Cell;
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
use super::output;
use crate::broker::monitor::lock::Token;
use crate::broker::monitor::status::ROWS_MAX;

const ROWS_DEFAULT: usize = 20;
/// How soon the view follows a terminal that has changed its size.
const REDRAW_EVERY: Duration = Duration::from_millis(200);
/// A view that takes longer is said to be old.
const LATE_AFTER: Duration = Duration::from_secs(5);

enum Source {
    Http(ByHttp),
    Kafka(Box<ByKafka>),
}

/// Shows the broker until `q`, or once.
///
/// # Errors
/// When the first view can't be had; later failures are shown, and it is tried again.
pub async fn run(options: &Top, out: &mut impl Write) -> Result<(), CommandError> {
    let output = options.server.output();
    let is_dumb = std::env::var_os("TERM").is_some_and(|it| it == "dumb");
    if io::stdout().is_terminal() && !(options.once || output.json || is_dumb) {
        return live(options, out).await;
    }
    let (_, status) = Source::open(options, options.limit.unwrap_or(ROWS_DEFAULT)).await?;
    let text = match output.json {
        true => format!("{status:#}"),
        false => view::lines(&status, output, usize::MAX).join("\n"),
    };
    output::print(out, &(text + "\n"))
}

async fn live(options: &Top, out: &mut impl Write) -> Result<(), CommandError> {
    let limit = || options.limit.unwrap_or_else(|| screen::size().0.min(ROWS_MAX));
    let (mut source, first) = Source::open(options, limit()).await?;
    let (sort, sorted, status) =
        (Cell::new(options.sort), Notify::new(), watch::Sender::new(first));
    let interval = Duration::from_millis(options.interval.0.unsigned_abs());
    let fail = |why: String| status.send_modify(|it| it["problems"] = [why].into());
    let mut asking = std::pin::pin!(async {
        loop {
            let _ = timeout(interval, sorted.notified()).await;
            let began = Instant::now();
            let mut asked = std::pin::pin!(source.status(sort.get(), limit()));
            let answer = loop {
                match timeout(LATE_AFTER, &mut asked).await {
                    Ok(answer) => break answer,
                    Err(_) => fail("Old figures: the broker is slow to answer".to_owned()),
                }
            };
            match answer {
                Ok(answer) => drop(status.send_replace(answer)),
                Err(error) => {
                    fail(format!("Old figures: {error}"));
                    let _ = timeout_at(began + Duration::from_secs(1), sorted.notified()).await;
                }
            }
        }
    });
    let (mut interrupt, mut changes) = (Interrupt::install()?, status.subscribe());
    let mut screen = Screen::enter(out)?;
    loop {
        let lines = view::lines(&status.borrow(), options.server.output(), screen::size().0 - 1);
        let keys =
            format!("partitions by {}   r: by rate   s: by size   q: quit", sort.get().name());
        screen.draw(lines, keys)?;
        tokio::select! {
            () = &mut asking => {}
            _ = timeout(REDRAW_EVERY, changes.changed()) => {}
            () = interrupt.wait() => return Ok(()),
            Some(key) = screen.key() => match key {
                Key::Quit => return Ok(()),
                Key::Sort(by) => {
                    sort.set(by);
                    sorted.notify_one();
                }
            },
        }
    }
}

impl Source {
    /// The best source that answers, and its first answer.
    async fn open(options: &Top, limit: usize) -> Result<(Source, Value), CommandError> {
        let token = Token::find(options.http_token_file.as_deref());
        let token = token.map_err(|error| CommandError::Usage(error.to_string()))?;
        let tls = command_config::tls(options.server.server.command_config.as_deref())?;
        if let Some(HttpAddress { address, is_https }) = options.http.clone() {
            let port = ByHttp { address, token, tls: is_https.then_some(tls) };
            return port.status(options.sort, limit).await.map(|it| (Source::Http(port), it));
        }
        let client = options.server.server.connect().await?;
        let cluster = client.metadata(Some(&[])).await?;
        let why = match ByHttp::named_by(&client, &cluster, token, tls).await {
            None => "they need the broker's HTTP port (--http)".to_owned(),
            Some(port) => match port.status(options.sort, limit).await {
                Ok(status) if status["cluster_id"].as_str() == cluster.id.as_deref() => {
                    return Ok((Source::Http(port), status));
                }
                Ok(_) => format!("{} belongs to another broker", port.address),
                Err(error) => error.to_string(),
            },
        };
        let note = format!("No latencies or byte rates: {why}");
        let mut source = Source::Kafka(Box::new(ByKafka::start(client, note).await?));
        source.status(options.sort, limit).await.map(|status| (source, status))
    }

    async fn status(&mut self, sort: Sort, limit: usize) -> Result<Value, CommandError> {
        match self {
            Source::Http(port) => port.status(sort, limit).await,
            Source::Kafka(broker) => broker.status(sort, limit).await,
        }
    }
}
