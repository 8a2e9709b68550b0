//! The tokens of OAUTHBEARER: from a file, or from a provider by the client credentials grant
//! (RFC 6749, 4.4).

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use percent_encoding::{AsciiSet, CONTROLS, NON_ALPHANUMERIC, utf8_percent_encode};
use serde_json::Value;
use tokio::sync::Mutex;

use super::error::ClientError;
use crate::backoff::Backoff;
use crate::security::http::{Endpoint, HttpFailure, Post};
use crate::security::tls::{SettingError, TlsSettings};
use crate::security::{jwt, quoted, unix_seconds};
use crate::tasks;

const URL: &str = "sasl.oauthbearer.token.endpoint.url";
const URLENCODE: &str = "sasl.oauthbearer.header.urlencode";
const EXTENSIONS: &str = "sasl.oauthbearer.extensions";

/// The names of the client id, by precedence: Java's setting, Java's JAAS option, and librdkafka's
/// setting.
const CLIENT_ID: [&str; 3] =
    ["sasl.oauthbearer.client.credentials.client.id", "clientId", "sasl.oauthbearer.client.id"];
const CLIENT_SECRET: [&str; 3] = [
    "sasl.oauthbearer.client.credentials.client.secret",
    "clientSecret",
    "sasl.oauthbearer.client.secret",
];

/// The assumed lifetime of a token that comes without an expiry.
const LIFETIME_SECONDS_DEFAULT: i64 = 60;

type Settings = BTreeMap<String, String>;

/// Why no token could be obtained. `reasons` is the result of [`Tokens::reasons`].
#[derive(Debug, thiserror::Error)]
enum TokenError {
    /// The file could not be read, or the request to the provider has failed.
    #[error("{cause}{reasons}")]
    Fetch { cause: String, reasons: String },
    #[error("it gives neither a token nor JSON with access_token or id_token{reasons}")]
    NoToken { reasons: String },
}

impl TokenError {
    fn fetch(cause: impl std::fmt::Display, reasons: String) -> TokenError {
        TokenError::Fetch { cause: cause.to_string(), reasons }
    }
}

/// A provider's token that later logins use again.
struct CachedToken {
    token: String,
    replace_at: Instant,
}

/// The source of a client's tokens, and the token that its connections share.
pub(super) struct Tokens {
    request: Arc<(Endpoint, Post)>,
    /// The client secret, which is removed from the provider's error texts.
    secret: String,
    /// The SASL extensions, each encoded as `NAME=VALUE^A`.
    extensions: String,
    /// The first pause before the provider is asked again. It doubles.
    pause: Duration,
    /// No try begins later than this after the first.
    retry_max: Duration,
    /// The cached token. The lock is held during a fetch, so that other logins wait for its result.
    shared: Mutex<Option<CachedToken>>,
}

impl Tokens {
    /// Reads the settings without fetching a token. `options` are those of the JAAS login module.
    pub fn new(properties: &Settings, options: &Settings) -> Result<Tokens, SettingError> {
        let find = |names: &[&str]| {
            let values =
                names.iter().filter_map(|name| properties.get(*name).or(options.get(*name)));
            values.map(|value| value.trim()).find(|value| !value.is_empty())
        };
        let need = |names: &[&'static str]| {
            find(names).ok_or_else(|| SettingError::new(names[0], "it is not set"))
        };
        let time = |name: &'static str, default| {
            let ms = find(&[name]).map_or(Ok(default), str::parse::<u32>);
            let ms = ms.map_err(|_| SettingError::new(name, "write a number of milliseconds"))?;
            Ok::<_, SettingError>(Duration::from_millis(ms.max(1).into()))
        };
        let endpoint = Endpoint::new(need(&[URL])?, &provider_tls(properties, options));
        let endpoint = endpoint.map_err(|error| SettingError::new(URL, error.to_string()))?;
        let (id, secret) = match endpoint {
            Endpoint::File(_) => ("", ""),
            Endpoint::Http(..) => (need(&CLIENT_ID)?, need(&CLIENT_SECRET)?),
        };
        let encodes = find(&[URLENCODE]).unwrap_or("false").to_ascii_lowercase().parse();
        let encodes = encodes.map_err(|_| SettingError::new(URLENCODE, "write true or false"))?;
        let post = grant(id, secret, find(&["sasl.oauthbearer.scope", "scope"]), encodes);
        Ok(Tokens {
            request: Arc::new((endpoint, post)),
            secret: secret.to_owned(),
            extensions: extensions(find(&[EXTENSIONS]).unwrap_or_default(), options)?,
            pause: time("sasl.login.retry.backoff.ms", 100)?,
            retry_max: time("sasl.login.retry.backoff.max.ms", 10_000)?,
            shared: Mutex::default(),
        })
    }

    /// The first message of a login (RFC 7628, 3.1).
    pub async fn message(&self) -> Result<String, ClientError> {
        Ok(format!("n,,\x01auth=Bearer {}\x01{}\x01", self.current().await?, self.extensions))
    }

    /// Returns a valid token. A provider's token is reused for half of its lifetime, but a file is
    /// read each time.
    pub async fn current(&self) -> Result<String, ClientError> {
        let mut shared = self.shared.lock().await;
        if let Some(cached) = shared.as_ref()
            && Instant::now() < cached.replace_at
        {
            return Ok(cached.token.clone());
        }
        let granted = self.fetch().await.and_then(|text| self.granted(&text));
        let (token, lifetime) =
            granted.map_err(|why| ClientError::no_token(format!("{URL}: {why}")))?;
        let (endpoint, _) = &*self.request;
        if let Endpoint::Http(..) = endpoint {
            let replace_at = Instant::now().checked_add(lifetime / 2);
            *shared = replace_at.map(|replace_at| CachedToken { token: token.clone(), replace_at });
        }
        Ok(token)
    }

    /// Drops a token that a broker has refused.
    pub async fn forget(&self) {
        *self.shared.lock().await = None;
    }

    async fn fetch(&self) -> Result<String, TokenError> {
        let started = Instant::now();
        let backoff = Backoff { first: self.pause, limit: Duration::MAX };
        let mut pause = backoff.first;
        loop {
            let request = self.request.clone();
            let fetching = tasks::spawn_blocking(move || {
                let (endpoint, post) = &*request;
                endpoint.fetch(Some(post))
            });
            let fetched = fetching.await.expect("a request doesn't panic");
            let HttpFailure { why, is_transient, body } = match fetched {
                Ok(text) => return Ok(text),
                Err(failure) => failure,
            };
            if !is_transient || self.retry_max < started.elapsed() + pause {
                let response: Value = serde_json::from_str(&body).unwrap_or_default();
                let reasons = self.reasons(&response);
                return Err(TokenError::fetch(why, reasons));
            }
            tokio::time::sleep(pause).await;
            pause = backoff.after(pause);
        }
    }

    /// Extracts the token and its lifetime from a file or a provider's response. No other part of
    /// the text may reach a broker, because it can hold a refresh token.
    fn granted(&self, text: &str) -> Result<(String, Duration), TokenError> {
        let response: Value = serde_json::from_str(text).unwrap_or_default();
        let field =
            |name: &str| response[name].as_str().map(str::trim).filter(|value| !value.is_empty());
        let is_token =
            |token: &str| !token.is_empty() && token.bytes().all(|byte| byte.is_ascii_graphic());
        // A bare token may end in Base64 padding, but does not look like a form, JSON or HTML.
        let is_bare = |text: &str| !text.trim_end_matches('=').contains(['=', '"', '<', '{', '[']);
        let token = match field("access_token").or(field("id_token")) {
            Some(token) if is_token(token) => token,
            None if is_bare(text.trim()) && is_token(text.trim()) => text.trim(),
            _ => return Err(TokenError::NoToken { reasons: self.reasons(&response) }),
        };

        // If both the token and the response state a lifetime, the shorter one counts.
        let by_token =
            jwt::unverified_expiry(token).map(|expiry| expiry.saturating_sub(unix_seconds()));
        let by_response = response["expires_in"].as_i64();
        let seconds = [by_token, by_response].into_iter().flatten().min();
        let seconds = u64::try_from(seconds.unwrap_or(LIFETIME_SECONDS_DEFAULT)).unwrap_or(0);
        Ok((token.to_owned(), Duration::from_secs(seconds)))
    }

    /// The provider's own words for an error, in the fields of RFC 6749, 5.2 or in Okta's.
    fn reasons(&self, response: &Value) -> String {
        let fields = ["error", "error_description", "errorCode", "errorSummary"];
        let shown = |text: &str| match self.secret.as_str() {
            "" => format!(", {}", quoted(text)),
            secret => format!(", {}", quoted(&text.replace(secret, "(hidden)"))),
        };
        fields.into_iter().filter_map(|name| response[name].as_str()).map(shown).collect()
    }
}

/// Java takes `ssl.*` from the login module; librdkafka has settings of its own for the trust.
fn provider_tls(properties: &Settings, options: &Settings) -> TlsSettings {
    TlsSettings::read(|name| {
        let librdkafkas = match name {
            "ssl.ca.location" => {
                properties.get("https.ca.location").filter(|location| *location != "probe")
            }
            "ssl.ca.pem" => properties.get("https.ca.pem"),
            _ => None,
        };
        options.get(name).or(librdkafkas).map(String::as_str)
    })
}

/// Builds the token request. Unless `encodes` is set, Kafka sends id, secret and scope as they are,
/// so the scope may be percent-encoded already.
fn grant(id: &str, secret: &str, scope: Option<&str>, encodes: bool) -> Post {
    const RESERVED: &AsciiSet =
        &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'*');
    let encoded = |text: &str| utf8_percent_encode(text, RESERVED).to_string().replace("%20", "+");
    let login = if encodes {
        format!("{}:{}", encoded(id), encoded(secret))
    } else {
        format!("{id}:{secret}")
    };
    let scope = scope.map(|scope| {
        if encodes {
            encoded(scope)
        } else {
            utf8_percent_encode(scope, CONTROLS).to_string().replace(' ', "+")
        }
    });
    let scope = scope.map(|scope| format!("&scope={scope}")).unwrap_or_default();
    Post { login, form: format!("grant_type=client_credentials{scope}") }
}

/// Encodes the SASL extensions. They come from librdkafka's `list` of `NAME=VALUE`, in which `\,`
/// is a comma, and from Java's options `extension_NAME`.
fn extensions(list: &str, options: &Settings) -> Result<String, SettingError> {
    // NUL stands for a separating comma, so that an escaped comma survives the split.
    let entries = list.replace(',', "\0").replace("\\\0", ",");
    let mut encoded = String::new();
    for entry in entries.split('\0').map(str::trim) {
        if entry.is_empty() {
            continue;
        }
        let (name, value) = entry.split_once('=').unwrap_or((entry, ""));
        encoded.push_str(&extension(EXTENSIONS, name, value)?);
    }
    for (option, value) in options {
        if let Some(name) = option.strip_prefix("extension_") {
            encoded.push_str(&extension("sasl.jaas.config", name, value)?);
        }
    }
    Ok(encoded)
}

/// Checks and encodes one extension. An error names `setting` as its source.
fn extension(setting: &'static str, name: &str, value: &str) -> Result<String, SettingError> {
    let is_name =
        !["", "auth"].contains(&name) && name.bytes().all(|byte| byte.is_ascii_alphabetic());
    let is_text = value.bytes().all(|byte| byte.is_ascii_graphic() || b" \t\r\n".contains(&byte));
    if is_name && is_text && !value.is_empty() {
        return Ok(format!("{name}={value}\x01"));
    }
    let why = "an extension needs a name of letters other than auth, and a value in ASCII";
    Err(SettingError::new(setting, why))
}
