//! The HTTP port: its paths and their responses, on a control thread with a runtime of its own.

use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};

use axum::extract::{RawQuery, Request, State};
use axum::http::{HeaderMap, StatusCode, header};
use axum::middleware::{self, Next};
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use axum::{Extension, Router};
use tokio::sync::oneshot;

use crate::broker::listeners::Bound;
use crate::broker::state::peers::SILENCE_MAX;
use crate::logger;
use crate::monitor::exposition::{Exposition, Format};
use crate::monitor::lock::{Access, Lock};
use crate::monitor::window::Windows;
use crate::monitor::{Monitor, connections, logins, metrics, replicas, status};
use crate::security::tls::ServerTls;
use crate::tasks;

/// The name under which operators filter these lines.
const LOGGER: &str = "uringlog::broker::monitor::http";

/// The style sheet of the status page, which the record browser shares.
pub const PAGE_CSS: &str = include_str!("page/page.css");

const INDEX: &str = "\
This is the HTTP port of uringlog. Kafka clients use another one, which the status page names.

/         the status page
/status   its figures, as JSON
/metrics  counters and latencies, for Prometheus
/livez    200 while every shard answers
/readyz   200 while clients are served
";

const TOKEN_WANTED: &str =
    "This port wants its token: as \"Authorization: Bearer TOKEN\", or as any user's password.\n";

const LOCAL_ONLY: &str = "Without a token, names of topics and groups are shown only over a \
    loopback address and without a proxy. Save the output of `openssl rand -hex 32` in a file, \
    name it in --http-token-file or uringlog.metrics.token.file, and restart the server. Then \
    give the token as the password, with any user name. Or show the names to everybody with \
    uringlog.metrics.public=true.\n";

/// Should a name ever become markup, it could still run no script and load nothing.
const BROWSER_RULES: [(header::HeaderName, &str); 3] = [
    (
        header::CONTENT_SECURITY_POLICY,
        "default-src 'none'; script-src 'self'; style-src 'self'; connect-src 'self'; \
         img-src data:; base-uri 'none'; form-action 'none'; frame-ancestors 'none'",
    ),
    (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
    (header::CACHE_CONTROL, "no-store"),
];

/// What the port tells from.
#[derive(Clone)]
pub struct Sources {
    /// Asks the shards, once there are any.
    pub monitor: Arc<OnceLock<Monitor>>,
    /// Whether clients are served.
    pub ready: Arc<AtomicBool>,
    /// Whether the server is a cluster's member.
    pub joins: bool,
    /// As `--version` has it.
    pub version: String,
    /// Who may see what.
    pub lock: Lock,
    /// `None`: plain text.
    pub tls: Option<Arc<ServerTls>>,
}

impl Sources {
    fn is_fenced(&self) -> bool {
        let membership = self.monitor.get().and_then(|it| it.shared.cluster.as_ref());
        membership.is_some_and(|it| !it.status().is_unfenced)
    }
}

/// Serves until `stop` is told. Blocks: it is a thread's whole work.
///
/// # Errors
/// When the runtime can't be made, or the listener fails.
pub fn serve(
    listeners: Bound,
    sources: Sources,
    stop: oneshot::Receiver<()>,
) -> std::io::Result<()> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    runtime.block_on(async move {
        let tls = sources.tls.clone();
        let router = router(sources);
        for (_, listener) in listeners {
            listener.set_nonblocking(true)?;
            let listener = tokio::net::TcpListener::from_std(listener)?;
            tasks::spawn(connections::accept(listener, tls.clone(), router.clone()));
        }
        // A sender that is gone means stop as well.
        let _ = stop.await;
        Ok(())
    })
}

/// A layer guards the routes above it.
fn router(sources: Sources) -> Router {
    let file = |kind, text: &'static str| {
        get(([(header::CONTENT_TYPE, format!("text/{kind}; charset=utf-8"))], text))
    };
    Router::new()
        .route("/", file("html", include_str!("page/index.html")))
        .route("/page.css", file("css", PAGE_CSS))
        .route("/page.js", file("javascript", include_str!("page/page.js")))
        .route("/status", get(report).layer(Extension(Arc::<Windows>::default())))
        .route("/metrics", get(scrape))
        .route_layer(middleware::from_fn_with_state(sources.lock.clone(), admit))
        .route("/livez", get(alive))
        .route("/readyz", get(ready_for))
        .fallback((StatusCode::NOT_FOUND, INDEX))
        .with_state(sources)
}

async fn admit(
    State(lock): State<Lock>,
    Extension(peer): Extension<SocketAddr>,
    mut request: Request,
    next: Next,
) -> Response {
    let access = lock.access(peer.ip(), request.headers());
    if access == Access::Nothing {
        logger::debug!(target: LOGGER, %peer, "a request to the HTTP port lacks the token");
        let challenge = [(header::WWW_AUTHENTICATE, "Basic realm=\"uringlog\"")];
        return (StatusCode::UNAUTHORIZED, challenge, TOKEN_WANTED).into_response();
    }
    request.extensions_mut().insert(access);
    (BROWSER_RULES, next.run(request).await).into_response()
}

async fn scrape(
    State(sources): State<Sources>,
    Extension(access): Extension<Access>,
    headers: HeaderMap,
) -> Response {
    let accept = headers.get(header::ACCEPT).and_then(|it| it.to_str().ok());
    let format = Format::accepted(accept.unwrap_or_default());
    let mut out = Exposition::new(format);
    metrics::write_version(&mut out, &sources.version);
    let is_ready = sources.ready.load(Ordering::Acquire) && !sources.is_fenced();
    out.single("uringlog_ready", "1 while clients are served.", Some(u8::from(is_ready)));
    if let Some(monitor) = sources.monitor.get() {
        let series_max = match access {
            Access::Everything => monitor.shared.config.series_max,
            Access::Totals | Access::Nothing => 0,
        };
        logins::write(&mut out, &monitor.shared.listeners, sources.tls.as_deref());
        if monitor.shared.config.rest.address.is_some() {
            monitor.rest.write(&mut out);
        }
        metrics::write(&mut out, &*monitor.survey().await, series_max);
    }
    ([(header::CONTENT_TYPE, format.content_type())], out.finish()).into_response()
}

async fn report(
    State(sources): State<Sources>,
    Extension(access): Extension<Access>,
    Extension(windows): Extension<Arc<Windows>>,
    RawQuery(query): RawQuery,
) -> Response {
    match (sources.monitor.get(), status::Query::parse(&query.unwrap_or_default())) {
        _ if access != Access::Everything => (StatusCode::FORBIDDEN, LOCAL_ONLY).into_response(),
        (_, Err(usage)) => (StatusCode::BAD_REQUEST, usage).into_response(),
        (None, _) => ready(State(sources)).await,
        (Some(monitor), Ok(query)) => {
            let window = windows.next(monitor).await;
            let is_ready = sources.ready.load(Ordering::Acquire);
            let status =
                status::of(&window, &monitor.histories(), &query, &sources.version, is_ready);
            ([(header::CONTENT_TYPE, "application/json")], status.to_string()).into_response()
        }
    }
}

/// By the watchdogs: probes that sent messages would fill the mailbox of a shard that hangs.
async fn alive(State(sources): State<Sources>) -> Response {
    let mut watchdogs = sources.monitor.get().into_iter().flat_map(|it| &it.shared.watchdogs);
    match watchdogs.all(|watchdog| watchdog.silence() <= SILENCE_MAX) {
        true => "alive\n".into_response(),
        false => (StatusCode::SERVICE_UNAVAILABLE, "a shard does not answer\n").into_response(),
    }
}

/// With `?in_sync` also 503 while a replica here is outside its ISR, so that a rolling restart
/// waits before it takes the next broker.
async fn ready_for(State(sources): State<Sources>, RawQuery(query): RawQuery) -> Response {
    let monitor = sources.monitor.get().cloned().filter(|_| query.as_deref() == Some("in_sync"));
    let response = ready(State(sources)).await;
    let Some(monitor) = monitor.filter(|_| response.status() == StatusCode::OK) else {
        return response;
    };
    let why = match monitor.ask_any(replicas::out_of_sync).await {
        Some(0) => return response,
        Some(count) => format!("replicas that are not in sync: {count}\n"),
        None => "stopping\n".to_owned(),
    };
    (StatusCode::SERVICE_UNAVAILABLE, why).into_response()
}

async fn ready(State(sources): State<Sources>) -> Response {
    let why = match (sources.ready.load(Ordering::Acquire), sources.monitor.get()) {
        (true, _) if sources.is_fenced() => "fenced by the controller".to_owned(),
        (true, _) => return "ready\n".into_response(),
        (false, None) if sources.joins => "joining; the log says what it waits for".to_owned(),
        (false, None) => "opening partitions".to_owned(),
        (false, Some(monitor)) => {
            let (done, total) = monitor.shared.progress.counts();
            format!("opening partitions: {done} of {total}")
        }
    };
    (StatusCode::SERVICE_UNAVAILABLE, why + "\n").into_response()
}
