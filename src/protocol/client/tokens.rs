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

/// Java's setting, which wins as it does there; its JAAS option; librdkafka's setting.
const CLIENT_ID: [&str; 3] =
    ["sasl.oauthbearer.client.credentials.client.id", "clientId", "sasl.oauthbearer.client.id"];
const CLIENT_SECRET: [&str; 3] = [
    "sasl.oauthbearer.client.credentials.client.secret",
    "clientSecret",
    "sasl.oauthbearer.client.secret",
];

/// What is assumed of a token that comes without an expiry.
const LIFETIME_SECONDS_DEFAULT: i64 = 60;

type Settings = BTreeMap<String, String>;

/// Where a client's tokens come from, and the one that its connections share.
pub(super) struct Tokens {
    request: Arc<(Endpoint, Post)>,
    /// To be kept out of the provider's error texts.
    secret: String,
    /// Each as `NAME=VALUE^A`.
    extensions: String,
    /// The first pause before the provider is asked again. It doubles.
    pause: Duration,
    /// No try begins later than this after the first.
    retry_max: Duration,
    /// With the time to replace it. Locked during a fetch, so that the others wait for its token.
    shared: Mutex<Option<(String, Instant)>>,
}

impl Tokens {
    /// `options` are those of the login module. Nothing is asked yet.
    pub fn new(properties: &Settings, options: &Settings) -> Result<Tokens, SettingError> {
        let find = |names: &[&str]| {
            let values = names.iter().filter_map(|it| properties.get(*it).or(options.get(*it)));
            values.map(|it| it.trim()).find(|it| !it.is_empty())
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

    /// A provider's token serves for half of its lifetime. A file is read each time.
    pub async fn current(&self) -> Result<String, ClientError> {
        let mut shared = self.shared.lock().await;
        if let Some((token, _)) = shared.as_ref().filter(|it| Instant::now() < it.1) {
            return Ok(token.clone());
        }
        let granted = self.fetch().await.and_then(|text| self.granted(&text));
        let (token, lifetime) =
            granted.map_err(|why| ClientError::no_token(format!("{URL}: {why}")))?;
        if let Endpoint::Http(..) = self.request.0 {
            *shared = Instant::now().checked_add(lifetime / 2).map(|at| (token.clone(), at));
        }
        Ok(token)
    }

    /// Drops a token that a broker has refused.
    pub async fn forget(&self) {
        *self.shared.lock().await = None;
    }

    async fn fetch(&self) -> Result<String, String> {
        let started = Instant::now();
        let backoff = Backoff { first: self.pause, limit: Duration::MAX };
        let mut pause = backoff.first;
        loop {
            let request = self.request.clone();
            let fetched = tasks::spawn_blocking(move || request.0.fetch(Some(&request.1))).await;
            let HttpFailure { why, is_transient, body } =
                match fetched.map_err(|it| it.to_string())? {
                    Ok(text) => return Ok(text),
                    Err(failure) => failure,
                };
            if !is_transient || self.retry_max < started.elapsed() + pause {
                return Err(why + &self.reasons(&serde_json::from_str(&body).unwrap_or_default()));
            }
            tokio::time::sleep(pause).await;
            pause = backoff.after(pause);
        }
    }

    /// The token in a text, and its lifetime. Nothing else of the text may reach a broker: it can
    /// hold a refresh token.
    fn granted(&self, text: &str) -> Result<(String, Duration), String> {
        let response: Value = serde_json::from_str(text).unwrap_or_default();
        let field = |name: &str| response[name].as_str().map(str::trim).filter(|it| !it.is_empty());
        let is_token = |it: &&str| !it.is_empty() && it.bytes().all(|it| it.is_ascii_graphic());
        let is_bare = |it: &&str| !it.trim_end_matches('=').contains(['=', '"', '<', '{', '[']);
        let token = field("access_token").or(field("id_token"));
        let Some(token) = token.or(Some(text.trim()).filter(is_bare)).filter(is_token) else {
            let why = "it gives neither a token nor JSON with access_token or id_token";
            return Err(format!("{why}{}", self.reasons(&response)));
        };
        let left = jwt::unverified_expiry(token).map(|it| it.saturating_sub(unix_seconds()));
        let seconds = left.into_iter().chain(response["expires_in"].as_i64()).min();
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
            "ssl.ca.location" => properties.get("https.ca.location").filter(|it| *it != "probe"),
            "ssl.ca.pem" => properties.get("https.ca.pem"),
            _ => None,
        };
        options.get(name).or(librdkafkas).map(String::as_str)
    })
}

/// Unless it `encodes`, Kafka sends all three as they stand, so a scope may be encoded already.
fn grant(id: &str, secret: &str, scope: Option<&str>, encodes: bool) -> Post {
    const RESERVED: &AsciiSet =
        &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'*');
    let encoded = |text: &str| utf8_percent_encode(text, RESERVED).to_string().replace("%20", "+");
    let (login, scope) = match encodes {
        true => (format!("{}:{}", encoded(id), encoded(secret)), scope.map(encoded)),
        false => (
            format!("{id}:{secret}"),
            scope.map(|it| utf8_percent_encode(it, CONTROLS).to_string().replace(' ', "+")),
        ),
    };
    let scope = scope.map(|it| format!("&scope={it}")).unwrap_or_default();
    Post { login, form: format!("grant_type=client_credentials{scope}") }
}

/// From librdkafka's `list` of `NAME=VALUE`, in which `\,` is a comma, and from Java's options
/// `extension_NAME`.
fn extensions(list: &str, options: &Settings) -> Result<String, SettingError> {
    let entries = list.replace(',', "\0").replace("\\\0", ",");
    let listed = entries.split('\0').map(str::trim).filter(|it| !it.is_empty());
    let listed = listed.map(|it| (EXTENSIONS, it.split_once('=').unwrap_or((it, ""))));
    let javas = options.iter().filter_map(|(name, value)| {
        Some(("sasl.jaas.config", (name.strip_prefix("extension_")?, value.as_str())))
    });
    let pair = |(setting, (name, value)): (&'static str, (&str, &str))| {
        let is_name =
            !["", "auth"].contains(&name) && name.bytes().all(|it| it.is_ascii_alphabetic());
        let is_text = value.bytes().all(|it| it.is_ascii_graphic() || b" \t\r\n".contains(&it));
        if is_name && is_text && !value.is_empty() {
            return Ok(format!("{name}={value}\x01"));
        }
        let why = "an extension needs a name of letters other than auth, and a value in ASCII";
        Err(SettingError::new(setting, why))
    };
    listed.chain(javas).map(pair).collect()
}
