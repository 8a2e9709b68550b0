//! Turns Kafka's `ssl.*` settings into configurations of rustls, for a client and for a listener,
//! and reloads them when their files change.

use std::hash::{DefaultHasher, Hash, Hasher};
use std::io;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use rustls::crypto::CryptoProvider;
use rustls::server::danger::ClientCertVerifier;
use rustls::server::{NoServerSessionStorage, WebPkiClientVerifier};
use rustls::{
    AlertDescription, CertificateError, ClientConfig, Error, ServerConfig, SignatureAlgorithm,
    SupportedCipherSuite,
};
use tokio::net::TcpStream;
use tokio::sync::Semaphore;
use tokio_rustls::server::TlsStream;
use tokio_rustls::{TlsAcceptor, TlsConnector, client};

use super::key_choice::Keys;
use super::keystore::{Store, StoreError, Trusted, read_file};
use super::principal::{ANONYMOUS, MappingRules};
use super::quoted;
use super::server_name::{self, Configs};
use super::trust::{self, Trust, Unfit};
use super::x509::Certificate;

/// The type of a handshake record, and so the first byte of every TLS connection.
pub const HANDSHAKE_RECORD: u8 = 0x16;

/// The first bytes of a header of the PROXY protocol, in its versions 1 and 2.
pub const PROXY_STARTS: [&[u8; 4]; 2] = [b"PROX", b"\r\n\r\n"];

/// The reason why a connection that begins with such a header is closed.
pub const PROXY_FAULT: &str = "it begins with a PROXY protocol header, which this server does not \
    read; turn that off in the proxy (HAProxy: send-proxy, nginx: proxy_protocol)";

/// The interval at which a failed load is repeated although nothing has changed.
const RETRY_EVERY: Duration = Duration::from_secs(10);

/// The files in which Linux distributions keep their trusted authorities.
const SYSTEM_STORES: [&str; 4] = [
    "/etc/ssl/certs/ca-certificates.crt",
    "/etc/pki/tls/certs/ca-bundle.crt",
    "/etc/ssl/ca-bundle.pem",
    "/etc/ssl/cert.pem",
];

/// A setting that cannot be applied.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error("{setting}: {why}")]
pub struct SettingError {
    /// The setting's name, without a listener's prefix.
    pub setting: &'static str,
    /// The reason, for an operator.
    pub why: String,
}

impl SettingError {
    /// Makes an error from the setting's name and the reason.
    pub fn new(setting: &'static str, why: impl Into<String>) -> SettingError {
        SettingError { setting, why: why.into() }
    }
}

/// The reason why a listener does not admit a client.
#[derive(Debug, thiserror::Error)]
pub enum HandshakeError {
    /// The client's first byte does not begin a TLS handshake.
    #[error(
        "the client speaks plain text on a TLS port; its security.protocol is probably not SSL or \
         SASL_SSL"
    )]
    PlainText,
    /// A proxy has sent its header in front of the handshake.
    #[error("{PROXY_FAULT}")]
    ProxyProtocol,
    /// The handshake has failed. The message names the likely cause.
    #[error("{}", explain(.0))]
    Failed(io::Error),
    /// No mapping rule gives the client a user name.
    #[error("none of ssl.principal.mapping.rules matches {}", quoted(.subject))]
    UnmappedSubject {
        /// The subject of the client's certificate.
        subject: String,
    },
}

/// The `ssl.*` settings of a client or of a listener. The files that they name are read later.
#[derive(Clone, PartialEq, Eq)]
pub struct TlsSettings {
    key_store: Store,
    key_password: Option<String>,
    trust_store: Store,
    enabled_protocols: Option<String>,
    cipher_suites: Option<String>,
    /// The value of `ssl.client.auth`. It is `None` if clients are not asked for a certificate.
    client_auth: Option<String>,
    mapping_rules: Option<String>,
    /// Whether a client checks that the server's certificate is for the host that it connects to.
    checks_server_name: bool,
}

impl TlsSettings {
    /// Looks up each setting with `value`, under Java's name and, where it has one, librdkafka's.
    pub fn read<'a>(value: impl Fn(&str) -> Option<&'a str>) -> TlsSettings {
        let non_empty = |name: &str| value(name).filter(|text| !text.is_empty()).map(str::to_owned);
        let texts = |names: &[&str]| -> Vec<String> {
            names.iter().filter_map(|name| non_empty(name)).collect()
        };
        let paths = |names: &[&str]| -> Vec<PathBuf> {
            texts(names).into_iter().map(PathBuf::from).collect()
        };

        TlsSettings {
            key_store: Store {
                files: paths(&[
                    "ssl.keystore.location",
                    "ssl.certificate.location",
                    "ssl.key.location",
                ]),
                inline: texts(&["ssl.keystore.key", "ssl.keystore.certificate.chain"]),
                password: non_empty("ssl.keystore.password"),
            },
            key_password: non_empty("ssl.key.password"),
            trust_store: Store {
                files: paths(&["ssl.truststore.location", "ssl.ca.location"]),
                inline: texts(&["ssl.truststore.certificates", "ssl.ca.pem"]),
                password: non_empty("ssl.truststore.password"),
            },
            enabled_protocols: non_empty("ssl.enabled.protocols"),
            cipher_suites: non_empty("ssl.cipher.suites"),
            client_auth: non_empty("ssl.client.auth").filter(|mode| mode != "none"),
            mapping_rules: non_empty("ssl.principal.mapping.rules"),
            checks_server_name: !matches!(
                value("ssl.endpoint.identification.algorithm"),
                Some("" | "none")
            ),
        }
    }

    /// Whether every client must present a certificate.
    pub fn requires_certificate(&self) -> bool {
        self.client_auth.as_deref() == Some("required")
    }

    /// Whether these settings verify clients with the same trust store as `other`. It is also true
    /// if these settings do not ask clients for a certificate.
    pub fn has_trust_store_of(&self, other: &TlsSettings) -> bool {
        self.client_auth.is_none() || self.trust_store == other.trust_store
    }

    /// Reads the files, and returns a client's configuration. Without a trust store, the client
    /// trusts the system's authorities.
    ///
    /// # Errors
    /// The first setting that cannot be applied.
    pub fn client(&self) -> Result<Arc<ClientConfig>, SettingError> {
        Ok(self.load_client()?.config)
    }

    fn load_client(&self) -> Result<LoadedClient, SettingError> {
        let provider = self.provider()?;
        let certificates = if self.trust_store.is_set() {
            self.load_trust_store()?.certificates
        } else {
            self.public_authorities()?
        };
        let trust = Arc::new(Trust::new(certificates, self.checks_server_name));
        let builder = ClientConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()
            .expect("the provider has a suite")
            .dangerous()
            .with_custom_certificate_verifier(trust);

        if !self.key_store.is_set() {
            let config = builder.with_no_client_auth();
            return Ok(LoadedClient { config: Arc::new(config), expires: None });
        }
        let keys = self.load_keys()?;
        let expires = keys.expires();
        let config = builder.with_client_cert_resolver(Arc::new(keys));
        Ok(LoadedClient { config: Arc::new(config), expires: Some(expires) })
    }

    /// Returns the system's authorities. A system that has none, such as a container image made
    /// from scratch, gets Mozilla's list.
    fn public_authorities(&self) -> Result<Vec<Vec<u8>>, SettingError> {
        const VARIABLE: &str = "SSL_CERT_FILE";
        let read = |file: PathBuf, setting: &'static str| {
            let store = Store { files: vec![file], ..self.trust_store.clone() };
            match store.trusted() {
                Ok(trusted) => Ok(trusted.certificates),
                Err(error) => Err(SettingError::new(setting, error.to_string())),
            }
        };

        if let Some(file) = std::env::var_os(VARIABLE)
            && !file.is_empty()
        {
            return read(PathBuf::from(file), VARIABLE);
        }
        if let Some(file) = SYSTEM_STORES.into_iter().map(PathBuf::from).find(|file| file.exists())
        {
            return read(file, "the system's authorities");
        }
        Ok(webpki_root_certs::TLS_SERVER_ROOT_CERTS.iter().map(|der| der.to_vec()).collect())
    }

    fn load_server(&self) -> Result<LoadedServer, SettingError> {
        let provider = self.provider()?;
        let keys = Arc::new(self.load_keys()?);
        let algorithms = keys.algorithms();
        let expires = keys.expires();
        check_suites_fit_a_key(&provider, &algorithms)?;

        let mut warnings = Vec::new();
        warnings.extend(self.left_out_suites_warning(&provider));
        let verifier: Arc<dyn ClientCertVerifier> = if self.client_auth.is_some() {
            let trusted = self.load_trust_store()?;
            warnings.extend(trusted.warnings);
            warnings.extend(trust::warnings(&trusted.certificates));
            Arc::new(Trust::new(trusted.certificates, self.requires_certificate()))
        } else {
            WebPkiClientVerifier::no_client_auth()
        };

        let config_with = |provider: Arc<CryptoProvider>| {
            let mut config = ServerConfig::builder_with_provider(provider)
                .with_safe_default_protocol_versions()
                .expect("the provider has a suite")
                .with_client_cert_verifier(verifier.clone())
                .with_cert_resolver(keys.clone());
            // Sessions are not resumed. Connections live long, so that would save little, and it
            // would admit a client whose certificate has expired in the meantime.
            config.session_storage = Arc::new(NoServerSessionStorage {});
            config.send_tls13_tickets = 0;
            Arc::new(config)
        };
        let for_invalid_names = config_with(server_name::hashing_as_sent(&provider));
        let configs = Configs { usual: config_with(provider), for_invalid_names };

        let rules_text = self.mapping_rules.as_deref().unwrap_or("DEFAULT");
        let rules = rules_text
            .parse::<MappingRules>()
            .map_err(|error| SettingError::new("ssl.principal.mapping.rules", error.to_string()))?;
        Ok(LoadedServer { configs, rules, expires, warnings })
    }

    fn load_keys(&self) -> Result<Keys, SettingError> {
        let store = &self.key_store;
        let setting = source_setting(store, "ssl.keystore.location", "ssl.keystore.key")?;
        let setting_error = |error: StoreError| SettingError::new(setting, error.to_string());
        let identities = store.identities(self.key_password.as_deref()).map_err(setting_error)?;
        Keys::new(identities).map_err(|error| setting_error(store.fault(error)))
    }

    fn load_trust_store(&self) -> Result<Trusted, SettingError> {
        let store = &self.trust_store;
        let setting =
            source_setting(store, "ssl.truststore.location", "ssl.truststore.certificates")?;
        store.trusted().map_err(|error| SettingError::new(setting, error.to_string()))
    }

    /// Returns a provider with only the enabled cipher suites. That also selects the versions of
    /// TLS, because rustls speaks only the versions for which it has a suite.
    fn provider(&self) -> Result<Arc<CryptoProvider>, SettingError> {
        #[expect(deprecated, reason = "ring has no post-quantum key exchange; see Cargo.toml")]
        let mut provider = rustls::crypto::ring::default_provider();

        if let Some(names) = &self.cipher_suites {
            provider.cipher_suites = select_suites(&provider.cipher_suites, names)?;
        }
        if let Some(protocols) = &self.enabled_protocols {
            provider.cipher_suites.retain(|suite| {
                let version = if suite.tls13().is_some() { "TLSv1.3" } else { "TLSv1.2" };
                protocols.split(',').any(|protocol| protocol.trim().eq_ignore_ascii_case(version))
            });
        }
        if provider.cipher_suites.is_empty() {
            let why = "name TLSv1.2 or TLSv1.3, and leave it a cipher suite";
            return Err(SettingError::new("ssl.enabled.protocols", why));
        }
        Ok(Arc::new(provider))
    }

    /// Returns a warning if `ssl.cipher.suites` names suites that the provider does not offer. That
    /// is not an error, because leaving a suite out admits no additional client.
    fn left_out_suites_warning(&self, provider: &CryptoProvider) -> Option<String> {
        let is_offered =
            |name: &str| provider.cipher_suites.iter().any(|suite| suite_name(suite) == name);
        let names = self.cipher_suites.as_deref()?.split(',').map(str::trim);
        let left_out: Vec<_> = names.filter(|name| !name.is_empty() && !is_offered(name)).collect();
        if left_out.is_empty() {
            return None;
        }
        Some(format!(
            "ssl.cipher.suites: {} left out; there are only ECDHE and TLS 1.3 suites with \
             AES-GCM or ChaCha20, in the versions of ssl.enabled.protocols",
            left_out.join(", ")
        ))
    }

    /// Hashes the contents of the stores' files. This detects a change regardless of how a file was
    /// replaced and of its modification time.
    fn fingerprint(&self) -> u64 {
        let mut hasher = DefaultHasher::new();
        for path in self.key_store.files.iter().chain(&self.trust_store.files) {
            let content_or_error = read_file(path).map_err(|error| error.to_string());
            content_or_error.hash(&mut hasher);
        }
        hasher.finish()
    }
}

/// The name that IANA gives to the suite.
fn suite_name(suite: &SupportedCipherSuite) -> String {
    format!("{:?}", suite.suite()).replace("TLS13_", "TLS_")
}

/// Returns the supported suites that a comma-separated list names, in the order of that list.
fn select_suites(
    supported: &[SupportedCipherSuite],
    names: &str,
) -> Result<Vec<SupportedCipherSuite>, SettingError> {
    let find = |name: &str| supported.iter().copied().find(|suite| suite_name(suite) == name);
    let selected: Vec<_> = names.split(',').map(str::trim).filter_map(find).collect();
    if selected.is_empty() {
        let supported_names: Vec<_> = supported.iter().map(suite_name).collect();
        let why = format!("{names:?} has none of {}", supported_names.join(", "));
        return Err(SettingError::new("ssl.cipher.suites", why));
    }
    Ok(selected)
}

/// Fails if no cipher suite can be used with any of the algorithms of a listener's keys.
fn check_suites_fit_a_key(
    provider: &CryptoProvider,
    algorithms: &[SignatureAlgorithm],
) -> Result<(), SettingError> {
    let has_suite = |algorithm: SignatureAlgorithm| {
        provider.cipher_suites.iter().any(|suite| suite.usable_for_signature_algorithm(algorithm))
    };
    if let Some(algorithm) = algorithms.first()
        && !algorithms.iter().copied().any(has_suite)
    {
        let why = format!("none is for the certificate's {algorithm:?} key; add one that is");
        return Err(SettingError::new("ssl.cipher.suites", why));
    }
    Ok(())
}

/// Returns the name of the setting that provides the store. Exactly one of the two must be set.
fn source_setting(
    store: &Store,
    file_setting: &'static str,
    inline_setting: &'static str,
) -> Result<&'static str, SettingError> {
    let has_files = !store.files.is_empty();
    let has_inline_text = !store.inline.is_empty();
    match (has_files, has_inline_text) {
        (true, false) => Ok(file_setting),
        (false, true) => Ok(inline_setting),
        (false, false) => {
            Err(SettingError::new(file_setting, "it is not set; name a PEM, PKCS12 or JKS file"))
        }
        (true, true) => {
            Err(SettingError::new(file_setting, format!("{inline_setting} is set too; keep one")))
        }
    }
}

/// A listener's TLS configuration, whose certificates can be replaced while the listener serves.
pub struct ServerTls {
    current: Mutex<Arc<LoadedServer>>,
    /// This lock is held while files are read. Handshakes never take it.
    last_attempt: Mutex<LoadAttempt>,
}

/// A client's TLS configuration, whose stores can be replaced. Open connections keep the old ones.
pub struct ClientTls {
    current: Mutex<LoadedClient>,
    last_attempt: Mutex<LoadAttempt>,
}

struct LoadedServer {
    configs: Configs,
    rules: MappingRules,
    /// The expiry of the listener's certificate, in seconds since the epoch.
    expires: i64,
    warnings: Vec<String>,
}

struct LoadedClient {
    config: Arc<ClientConfig>,
    /// The expiry of the client's certificate, if it has one, in seconds since the epoch.
    expires: Option<i64>,
}

/// The inputs and the outcome of the latest attempt to load the stores.
struct LoadAttempt {
    settings: TlsSettings,
    fingerprint: u64,
    failed_at: Option<Instant>,
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl LoadAttempt {
    /// Calls `load` if the settings or their files have changed, or if a retry is due. Returns the
    /// outcome, except for that of a failed retry.
    fn reload(
        &mut self,
        settings: Option<TlsSettings>,
        load: &dyn Fn(&TlsSettings) -> Result<(), SettingError>,
    ) -> Option<Result<(), SettingError>> {
        let settings = settings.unwrap_or_else(|| self.settings.clone());
        let fingerprint = settings.fingerprint();
        let has_changed = settings != self.settings || fingerprint != self.fingerprint;
        if !has_changed && !self.is_retry_due() {
            return None;
        }

        let outcome = load(&settings);
        let failed_at = outcome.is_err().then(Instant::now);
        *self = LoadAttempt { settings, fingerprint, failed_at };

        let is_failed_retry = !has_changed && outcome.is_err();
        if is_failed_retry { None } else { Some(outcome) }
    }

    fn is_retry_due(&self) -> bool {
        self.failed_at.is_some_and(|failed_at| RETRY_EVERY <= failed_at.elapsed())
    }
}

impl ClientTls {
    /// Reads the files. Each is read only once, because a command may be given a pipe. So no
    /// fingerprint is taken, and the first [`ClientTls::reload`] regards the files as changed.
    ///
    /// # Errors
    /// The first setting that cannot be applied.
    pub fn load(settings: TlsSettings) -> Result<ClientTls, SettingError> {
        let loaded = settings.load_client()?;
        let attempt = LoadAttempt { settings, fingerprint: 0, failed_at: None };
        Ok(ClientTls { current: Mutex::new(loaded), last_attempt: Mutex::new(attempt) })
    }

    /// Works like [`ServerTls::reload`].
    pub fn reload(&self, settings: Option<TlsSettings>) -> Option<Result<(), SettingError>> {
        let load = |settings: &TlsSettings| {
            let loaded = settings.load_client()?;
            *lock(&self.current) = loaded;
            Ok(())
        };
        lock(&self.last_attempt).reload(settings, &load)
    }

    /// The configuration for a new connection.
    pub fn config(&self) -> Arc<ClientConfig> {
        lock(&self.current).config.clone()
    }

    /// The expiry of the client's certificate, if it has one, in seconds since the epoch.
    pub fn expires(&self) -> Option<i64> {
        lock(&self.current).expires
    }
}

impl ServerTls {
    /// Reads the files.
    ///
    /// # Errors
    /// The first setting that cannot be applied.
    pub fn load(settings: TlsSettings) -> Result<ServerTls, SettingError> {
        let fingerprint = settings.fingerprint();
        let loaded = Arc::new(settings.load_server()?);
        let attempt = LoadAttempt { settings, fingerprint, failed_at: None };
        Ok(ServerTls { current: Mutex::new(loaded), last_attempt: Mutex::new(attempt) })
    }

    /// Loads the stores again if the settings or their files have changed since the last attempt.
    /// Without new `settings`, those of the last attempt are used. Returns the outcome, or `None`
    /// if there is nothing to report.
    ///
    /// After a failure, the old configuration stays in use. Later calls retry now and then, because
    /// a certificate may merely not be valid yet. A retry is reported only if it succeeds.
    pub fn reload(&self, settings: Option<TlsSettings>) -> Option<Result<(), SettingError>> {
        let load = |settings: &TlsSettings| {
            let loaded = Arc::new(settings.load_server()?);
            *lock(&self.current) = loaded;
            Ok(())
        };
        lock(&self.last_attempt).reload(settings, &load)
    }

    /// The expiry of the listener's certificate, in seconds since the epoch.
    pub fn expires(&self) -> i64 {
        lock(&self.current).expires
    }

    /// Warnings about cipher suites and trusted certificates that have no effect, one line each.
    pub fn warnings(&self) -> Vec<String> {
        lock(&self.current).warnings.clone()
    }

    /// Performs the handshake. Returns `None` if the client leaves without sending a byte, as a
    /// health check does.
    ///
    /// # Errors
    /// The client does not speak TLS, or the handshake fails.
    pub async fn accept(
        &self,
        stream: TcpStream,
    ) -> Result<Option<TlsStream<TcpStream>>, HandshakeError> {
        self.accept_within(stream, None).await
    }

    /// Works like [`ServerTls::accept`], but a client that sends more than usual has to wait for a
    /// permit of `large_handshakes`, because the session keeps those bytes in memory.
    ///
    /// # Errors
    /// The client does not speak TLS, or the handshake fails.
    pub async fn accept_within(
        &self,
        stream: TcpStream,
        large_handshakes: Option<&Semaphore>,
    ) -> Result<Option<TlsStream<TcpStream>>, HandshakeError> {
        let mut start = [0; 4];
        let bytes_peeked = stream.peek(&mut start).await.unwrap_or(0);
        if bytes_peeked == 0 {
            return Ok(None);
        }
        if PROXY_STARTS.contains(&&start) {
            return Err(HandshakeError::ProxyProtocol);
        }
        // A plaintext client gets no alert: it would read that as a length, and allocate 352 MB.
        if start[0] != HANDSHAKE_RECORD {
            return Err(HandshakeError::PlainText);
        }

        let configs = lock(&self.current).configs.clone();
        // The future is boxed, so that a client that sends nothing takes up almost no memory.
        let handshake = Box::pin(shake_hands(stream, configs, large_handshakes));
        handshake.await.map(Some).map_err(HandshakeError::Failed)
    }

    /// Returns the principal that the client's certificate maps to. A client without a certificate
    /// is anonymous.
    ///
    /// # Errors
    /// No mapping rule matches the certificate's subject.
    pub fn principal(&self, session: &rustls::ServerConnection) -> Result<String, HandshakeError> {
        let Some([certificate, ..]) = session.peer_certificates() else {
            return Ok(ANONYMOUS.to_owned());
        };
        let subject = Certificate::parse(certificate).expect("it was verified").subject;
        match lock(&self.current).rules.user(&subject) {
            Some(user) => Ok(format!("User:{user}")),
            None => Err(HandshakeError::UnmappedSubject { subject }),
        }
    }
}

async fn shake_hands(
    mut stream: TcpStream,
    configs: Configs,
    large_handshakes: Option<&Semaphore>,
) -> io::Result<TlsStream<TcpStream>> {
    let acceptor = TlsAcceptor::from(configs.usual.clone());
    let session = server_name::shake_hands(&mut stream, configs, large_handshakes).await?;
    // The acceptor only builds the stream: its new session is replaced by the established one.
    acceptor.accept_with(stream, |new_session| *new_session = session).await
}

/// Performs a client's handshake.
///
/// # Errors
/// An error of the kind `InvalidData` that names the likely cause.
pub async fn connect(
    stream: TcpStream,
    host: &str,
    config: Arc<ClientConfig>,
) -> io::Result<client::TlsStream<TcpStream>> {
    // An IPv6 address may be in brackets.
    let host = host.trim_matches(['[', ']']);
    let (name, config) = server_name::for_client(host, config)?;
    TlsConnector::from(config).connect(name, stream).await.map_err(|error| {
        let why = match error.kind() {
            io::ErrorKind::InvalidData => explain(&error),
            _ => format!("{error}; does the port speak TLS?"),
        };
        io::Error::new(io::ErrorKind::InvalidData, format!("TLS handshake failed: {why}"))
    })
}

/// Describes an error of a TLS stream, and adds its likely cause if one is known.
pub fn explain(error: &io::Error) -> String {
    use AlertDescription::{BadCertificate, CertificateRequired, CertificateUnknown, UnknownCA};
    use CertificateError::{BadSignature, Other, UnknownIssuer};
    let tls_error = error.get_ref().and_then(|inner| inner.downcast_ref::<Error>());
    let cause = match tls_error {
        // The message of `Unfit` already has both the cause and the remedy.
        Some(Error::InvalidCertificate(Other(why))) if why.0.is::<Unfit>() => {
            return why.0.to_string();
        }
        Some(Error::InvalidCertificate(UnknownIssuer | BadSignature | Other(_))) => {
            "is its issuer in ssl.truststore.location? In PKCS12 and JKS it must be a trusted \
             entry (keytool -importcert)"
        }
        Some(Error::NoCertificatesPresented) => {
            "ssl.client.auth requires one. A client also sends none if it has none from a trusted \
             issuer, or if its key is DSA, Ed448, or RSA-PSS in TLS 1.2"
        }
        Some(Error::AlertReceived(CertificateRequired)) => "set ssl.keystore.location",
        Some(Error::AlertReceived(UnknownCA | CertificateUnknown | BadCertificate)) => {
            "the peer does not trust our certificate, or expects another name in it"
        }
        Some(Error::PeerIncompatible(_)) => "there is no TLS version or cipher suite in common",
        _ => return error.to_string(),
    };
    format!("{error}; {cause}")
}
