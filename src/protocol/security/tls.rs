//! From Kafka's `ssl.*` settings to rustls, for a client and for a listener.

use std::hash::{DefaultHasher, Hash, Hasher};
use std::io;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use rustls::crypto::CryptoProvider;
use rustls::server::danger::ClientCertVerifier;
use rustls::server::{NoServerSessionStorage, WebPkiClientVerifier};
use rustls::{AlertDescription, CertificateError, ClientConfig, Error, ServerConfig};
use tokio::net::TcpStream;
use tokio::sync::Semaphore;
use tokio_rustls::server::TlsStream;
use tokio_rustls::{TlsAcceptor, TlsConnector, client};

use super::key_choice::Keys;
use super::keystore::{Store, Trusted, read_file};
use super::principal::{ANONYMOUS, MappingRules};
use super::quoted;
use super::server_name::{self, Configs};
use super::trust::{self, Trust, Unfit};
use super::x509::Certificate;

/// The first byte of every TLS connection.
pub const HANDSHAKE_RECORD: u8 = 0x16;

const RETRY_EVERY: Duration = Duration::from_secs(10);

/// Where distributions keep their authorities.
const SYSTEM_STORES: [&str; 4] = [
    "/etc/ssl/certs/ca-certificates.crt",
    "/etc/pki/tls/certs/ca-bundle.crt",
    "/etc/ssl/ca-bundle.pem",
    "/etc/ssl/cert.pem",
];

/// A setting that can't be obeyed.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error("{setting}: {why}")]
pub struct SettingError {
    /// Its name, without a listener's prefix.
    pub setting: &'static str,
    /// What is wrong.
    pub why: String,
}

impl SettingError {
    /// The two together.
    pub fn new(setting: &'static str, why: impl Into<String>) -> SettingError {
        SettingError { setting, why: why.into() }
    }
}

/// The `ssl.*` of one side. No file has been read for it.
#[derive(Clone, PartialEq, Eq)]
pub struct TlsSettings {
    keys: Store,
    key_password: Option<String>,
    trusted: Store,
    protocols: Option<String>,
    suites: Option<String>,
    client_auth: Option<String>,
    rules: Option<String>,
    checks_name: bool,
}

impl TlsSettings {
    /// Asks for each setting by Java's name, or librdkafka's.
    pub fn read<'a>(value: impl Fn(&str) -> Option<&'a str>) -> TlsSettings {
        let text = |name: &str| value(name).filter(|it| !it.is_empty()).map(str::to_owned);
        let store = |files: &[&str], inline: &[&str], password| Store {
            files: files.iter().filter_map(|name| text(name)).map(PathBuf::from).collect(),
            inline: inline.iter().filter_map(|name| text(name)).collect(),
            password: text(password),
        };
        TlsSettings {
            keys: store(
                &["ssl.keystore.location", "ssl.certificate.location", "ssl.key.location"],
                &["ssl.keystore.key", "ssl.keystore.certificate.chain"],
                "ssl.keystore.password",
            ),
            key_password: text("ssl.key.password"),
            trusted: store(
                &["ssl.truststore.location", "ssl.ca.location"],
                &["ssl.truststore.certificates", "ssl.ca.pem"],
                "ssl.truststore.password",
            ),
            protocols: text("ssl.enabled.protocols"),
            suites: text("ssl.cipher.suites"),
            client_auth: text("ssl.client.auth").filter(|it| it != "none"),
            rules: text("ssl.principal.mapping.rules"),
            checks_name: !matches!(
                value("ssl.endpoint.identification.algorithm"),
                Some("" | "none")
            ),
        }
    }

    /// Whether no client gets in without a certificate.
    pub fn requires_certificate(&self) -> bool {
        self.client_auth.as_deref() == Some("required")
    }

    /// Whether both take the clients' authorities from the same place.
    pub fn has_trust_store_of(&self, other: &TlsSettings) -> bool {
        self.client_auth.is_none() || self.trusted == other.trusted
    }

    /// Reads the files of a client; without a trust store, the system's.
    ///
    /// # Errors
    /// The first setting that can't be obeyed.
    pub fn client(&self) -> Result<Arc<ClientConfig>, SettingError> {
        self.load_client().map(|it| it.config)
    }

    fn load_client(&self) -> Result<LoadedClient, SettingError> {
        let provider = self.provider()?;
        let certificates = match self.trusted.is_set() {
            true => read_trusted(&self.trusted)?.certificates,
            false => self.public_authorities()?,
        };
        let trust = Arc::new(Trust::new(certificates, self.checks_name));
        let builder = ClientConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()
            .expect("the provider has a suite")
            .dangerous()
            .with_custom_certificate_verifier(trust);
        let keys = self.keys.is_set().then(|| self.keys()).transpose()?;
        let expires = keys.as_ref().map(Keys::expires);
        let config = Arc::new(match keys {
            Some(keys) => builder.with_client_cert_resolver(Arc::new(keys)),
            None => builder.with_no_client_auth(),
        });
        Ok(LoadedClient { config, expires })
    }

    /// The system's, or Mozilla's on a system without any, such as an image made from scratch.
    fn public_authorities(&self) -> Result<Vec<Vec<u8>>, SettingError> {
        const VARIABLE: &str = "SSL_CERT_FILE";
        let named = std::env::var_os(VARIABLE).filter(|it| !it.is_empty()).map(PathBuf::from);
        let setting = if named.is_some() { VARIABLE } else { "the system's authorities" };
        let usual = || SYSTEM_STORES.map(PathBuf::from).into_iter().find(|it| it.exists());
        let Some(file) = named.or_else(usual) else {
            let built_in = webpki_root_certs::TLS_SERVER_ROOT_CERTS.iter();
            return Ok(built_in.map(|it| it.to_vec()).collect());
        };
        let store = Store { files: vec![file], ..self.trusted.clone() };
        store.trusted().map(|it| it.certificates).map_err(|why| SettingError::new(setting, why))
    }

    fn server(&self) -> Result<Loaded, SettingError> {
        let provider = self.provider()?;
        let keys = self.keys()?;
        let algorithms = keys.algorithms();
        let expires = keys.expires();
        let suites = &provider.cipher_suites;
        let has_suite = |key| suites.iter().any(|it| it.usable_for_signature_algorithm(key));
        if let Some(algorithm) = algorithms.first()
            && !algorithms.iter().copied().any(has_suite)
        {
            let why = format!("none is for the certificate's {algorithm:?} key; add one that is");
            return Err(SettingError::new("ssl.cipher.suites", why));
        }
        let mut warnings = Vec::from_iter(self.unknown_suites(&provider));
        let verifier: Arc<dyn ClientCertVerifier> = match self.client_auth {
            Some(_) => {
                let Trusted { certificates, warnings: of_store } = read_trusted(&self.trusted)?;
                warnings.extend(of_store.into_iter().chain(trust::warnings(&certificates)));
                Arc::new(Trust::new(certificates, self.requires_certificate()))
            }
            None => WebPkiClientVerifier::no_client_auth(),
        };
        let keys = Arc::new(keys);
        let config = |provider: Arc<CryptoProvider>| {
            let mut config = ServerConfig::builder_with_provider(provider)
                .with_safe_default_protocol_versions()
                .expect("the provider has a suite")
                .with_client_cert_verifier(verifier.clone())
                .with_cert_resolver(keys.clone());
            // Connections live long, and a resumed one would get in on an expired certificate.
            config.session_storage = Arc::new(NoServerSessionStorage {});
            config.send_tls13_tickets = 0;
            Arc::new(config)
        };
        let for_invalid_names = config(server_name::hashing_as_sent(&provider));
        let configs = Configs { usual: config(provider), for_invalid_names };
        let rules = self.rules.as_deref().unwrap_or("DEFAULT").parse();
        let rules =
            rules.map_err(|why: String| SettingError::new("ssl.principal.mapping.rules", why))?;
        Ok(Loaded { configs, rules, expires, warnings })
    }

    fn keys(&self) -> Result<Keys, SettingError> {
        let setting = one_source(&self.keys, "ssl.keystore.location", "ssl.keystore.key")?;
        let identities = self.keys.identities(self.key_password.as_deref());
        let keys = identities.and_then(|it| Keys::new(it).map_err(|why| self.keys.fault(&why)));
        keys.map_err(|why| SettingError::new(setting, why))
    }

    /// rustls speaks the versions that it has a suite for.
    fn provider(&self) -> Result<Arc<CryptoProvider>, SettingError> {
        #[expect(deprecated, reason = "ring has no post-quantum key exchange; see Cargo.toml")]
        let mut provider = rustls::crypto::ring::default_provider();
        let suites = &mut provider.cipher_suites;
        if let Some(wanted) = &self.suites {
            let known = suites.iter().map(suite_name).collect::<Vec<_>>().join(", ");
            let find = |word: &str| suites.iter().copied().find(|it| suite_name(it) == word.trim());
            *suites = wanted.split(',').filter_map(find).collect();
            if suites.is_empty() {
                let why = format!("{wanted:?} has none of {known}");
                return Err(SettingError::new("ssl.cipher.suites", why));
            }
        }
        if let Some(wanted) = &self.protocols {
            let has = |version| wanted.split(',').any(|it| it.trim().eq_ignore_ascii_case(version));
            suites.retain(|it| has(if it.tls13().is_some() { "TLSv1.3" } else { "TLSv1.2" }));
        }
        if suites.is_empty() {
            let why = "name TLSv1.2 or TLSv1.3, and leave it a cipher suite";
            return Err(SettingError::new("ssl.enabled.protocols", why));
        }
        Ok(Arc::new(provider))
    }

    /// A warning of the suites that are named and not offered. Leaving one out admits nobody more.
    fn unknown_suites(&self, provider: &CryptoProvider) -> Option<String> {
        let is_offered =
            |word: &str| provider.cipher_suites.iter().any(|it| suite_name(it) == word);
        let words = self.suites.as_deref()?.split(',').map(str::trim);
        let others = Vec::from_iter(words.filter(|it| !it.is_empty() && !is_offered(it)));
        (!others.is_empty()).then(|| {
            format!(
                "ssl.cipher.suites: {} left out; there are only ECDHE and TLS 1.3 suites with \
                 AES-GCM or ChaCha20, in the versions of ssl.enabled.protocols",
                others.join(", ")
            )
        })
    }

    /// Changes with what the files hold, however they are replaced and whatever their times say.
    fn fingerprint(&self) -> u64 {
        let mut hasher = DefaultHasher::new();
        let files = self.keys.files.iter().chain(&self.trusted.files);
        files.for_each(|path| read_file(path).hash(&mut hasher));
        hasher.finish()
    }
}

/// Its name at IANA.
fn suite_name(suite: &rustls::SupportedCipherSuite) -> String {
    format!("{:?}", suite.suite()).replace("TLS13_", "TLS_")
}

/// Which of the two settings gives the store.
fn one_source(
    store: &Store,
    file: &'static str,
    text: &'static str,
) -> Result<&'static str, SettingError> {
    match (store.files.is_empty(), store.inline.is_empty()) {
        (false, true) => Ok(file),
        (true, false) => Ok(text),
        (true, true) => {
            Err(SettingError::new(file, "it is not set; name a PEM, PKCS12 or JKS file"))
        }
        (false, false) => Err(SettingError::new(file, format!("{text} is set too; keep one"))),
    }
}

fn read_trusted(store: &Store) -> Result<Trusted, SettingError> {
    let setting = one_source(store, "ssl.truststore.location", "ssl.truststore.certificates")?;
    store.trusted().map_err(|why| SettingError::new(setting, why))
}

/// A listener's TLS, whose certificates can be replaced while it serves.
pub struct ServerTls {
    current: Mutex<Arc<Loaded>>,
    /// Held while files are read, which handshakes never wait for.
    tried: Mutex<Tried>,
}

/// A client's TLS, whose stores can be replaced. Open connections go on with the old ones.
pub struct ClientTls {
    current: Mutex<LoadedClient>,
    tried: Mutex<Tried>,
}

struct LoadedClient {
    config: Arc<ClientConfig>,
    expires: Option<i64>,
}

struct Tried {
    settings: TlsSettings,
    fingerprint: u64,
    failed: Option<Instant>,
}

struct Loaded {
    configs: Configs,
    rules: MappingRules,
    expires: i64,
    warnings: Vec<String>,
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Tried {
    fn reload(
        &mut self,
        settings: Option<TlsSettings>,
        load: &dyn Fn(&TlsSettings) -> Result<(), SettingError>,
    ) -> Option<Result<(), SettingError>> {
        let settings = settings.unwrap_or_else(|| self.settings.clone());
        let fingerprint = settings.fingerprint();
        let is_new = settings != self.settings || fingerprint != self.fingerprint;
        if !is_new && self.failed.is_none_or(|at| at.elapsed() < RETRY_EVERY) {
            return None;
        }
        let outcome = load(&settings);
        *self = Tried { settings, fingerprint, failed: outcome.is_err().then(Instant::now) };
        (is_new || outcome.is_ok()).then_some(outcome)
    }
}

impl ClientTls {
    /// Reads the files, each only once, because a command may be given a pipe. So the first
    /// [`ClientTls::reload`] takes them for changed.
    ///
    /// # Errors
    /// The first setting that can't be obeyed.
    pub fn load(settings: TlsSettings) -> Result<ClientTls, SettingError> {
        let current = Mutex::new(settings.load_client()?);
        let tried = Mutex::new(Tried { settings, fingerprint: 0, failed: None });
        Ok(ClientTls { current, tried })
    }

    /// Works like [`ServerTls::reload`].
    pub fn reload(&self, settings: Option<TlsSettings>) -> Option<Result<(), SettingError>> {
        let load = |it: &TlsSettings| it.load_client().map(|new| *lock(&self.current) = new);
        lock(&self.tried).reload(settings, &load)
    }

    /// The configuration for a new connection.
    pub fn config(&self) -> Arc<ClientConfig> {
        lock(&self.current).config.clone()
    }

    /// When the client's certificate expires, in seconds since the epoch; `None` without one.
    pub fn expires(&self) -> Option<i64> {
        lock(&self.current).expires
    }
}

impl ServerTls {
    /// Reads the files.
    ///
    /// # Errors
    /// The first setting that can't be obeyed.
    pub fn load(settings: TlsSettings) -> Result<ServerTls, SettingError> {
        let fingerprint = settings.fingerprint();
        let current = Mutex::new(Arc::new(settings.server()?));
        Ok(ServerTls { current, tried: Mutex::new(Tried { settings, fingerprint, failed: None }) })
    }

    /// Loads anew if the settings or their files have changed since the last try, and says how that
    /// went. After a failure everything stays as it was, and it is tried again now and then in
    /// silence: a certificate may just not be valid yet.
    pub fn reload(&self, settings: Option<TlsSettings>) -> Option<Result<(), SettingError>> {
        let load = |it: &TlsSettings| it.server().map(|new| *lock(&self.current) = Arc::new(new));
        lock(&self.tried).reload(settings, &load)
    }

    /// When the certificate expires, in seconds since the epoch.
    pub fn expires(&self) -> i64 {
        lock(&self.current).expires
    }

    /// About cipher suites and trusted certificates that don't count, a line each.
    pub fn warnings(&self) -> Vec<String> {
        lock(&self.current).warnings.clone()
    }

    /// Does the handshake; `None` for a client that leaves without a byte, as health checks do.
    ///
    /// # Errors
    /// The likely cause.
    pub async fn accept(&self, stream: TcpStream) -> Result<Option<TlsStream<TcpStream>>, String> {
        self.accept_within(stream, None).await
    }

    /// As [`ServerTls::accept`]. A client that sends more than usual waits for one of the
    /// `large_handshakes`, since the session keeps those bytes in memory.
    ///
    /// # Errors
    /// The likely cause.
    pub async fn accept_within(
        &self,
        stream: TcpStream,
        large_handshakes: Option<&Semaphore>,
    ) -> Result<Option<TlsStream<TcpStream>>, String> {
        let mut first = [0];
        if stream.peek(&mut first).await.unwrap_or(0) == 0 {
            return Ok(None);
        }
        // No alert: a plaintext client would read it as a length, and allocate 352 MB.
        if first != [HANDSHAKE_RECORD] {
            return Err("the client speaks plain text on a TLS port; its security.protocol is \
                        probably not SSL or SASL_SSL"
                .to_owned());
        }
        let configs = lock(&self.current).configs.clone();
        // Boxed, so that a client that sends nothing holds next to nothing.
        let handshake = Box::pin(shake_hands(stream, configs, large_handshakes));
        handshake.await.map(Some).map_err(|error| explain(&error))
    }

    /// Who the client is by its certificate.
    ///
    /// # Errors
    /// No mapping rule matches.
    pub fn principal(&self, session: &rustls::ServerConnection) -> Result<String, String> {
        let Some([own, ..]) = session.peer_certificates() else { return Ok(ANONYMOUS.to_owned()) };
        let subject = Certificate::parse(own).expect("it was verified").subject;
        match lock(&self.current).rules.user(&subject) {
            Some(user) => Ok(format!("User:{user}")),
            None => {
                Err(format!("none of ssl.principal.mapping.rules matches {}", quoted(&subject)))
            }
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
    acceptor.accept_with(stream, |fresh| *fresh = session).await
}

/// A client's handshake.
///
/// # Errors
/// An error of the kind `InvalidData` that names the likely cause.
pub async fn connect(
    stream: TcpStream,
    host: &str,
    config: Arc<ClientConfig>,
) -> io::Result<client::TlsStream<TcpStream>> {
    let (name, config) = server_name::for_client(host.trim_matches(['[', ']']), config)?;
    TlsConnector::from(config).connect(name, stream).await.map_err(|error| {
        let why = match error.kind() {
            io::ErrorKind::InvalidData => explain(&error),
            _ => format!("{error}; does the port speak TLS?"),
        };
        io::Error::new(io::ErrorKind::InvalidData, format!("TLS handshake failed: {why}"))
    })
}

/// An error of a TLS stream with its likely cause.
pub fn explain(error: &io::Error) -> String {
    use AlertDescription::{BadCertificate, CertificateRequired, CertificateUnknown, UnknownCA};
    use CertificateError::{BadSignature, Other, UnknownIssuer};
    let cause = match error.get_ref().and_then(|it| it.downcast_ref()) {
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
