//! Finds credentials: in a server's settings, and then in the order of the AWS tools: variables, a
//! web identity, the shared files, an instance role. The last is used only if a setting says so.

use std::path::{Path, PathBuf};
use std::sync::{Mutex, PoisonError};
use std::time::SystemTime;

use rusty_s3::Credentials;

use super::configured::{KEYS, KEYS_FILE, Keys};
use super::environment::{Environment, Setting, Settings};
use super::error::{AttemptError, SettingError};
use super::instance_role::InstanceRole;
use super::keys_file;
use super::profile::unquoted;
use super::session::Session;
use super::web_identity::WebIdentity;

const VARIABLES: [&str; 3] = ["AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY", "AWS_SESSION_TOKEN"];
const PROFILE_NAMES: [&str; 3] =
    ["aws_access_key_id", "aws_secret_access_key", "aws_session_token"];

/// The supplier of the keys for each request.
pub struct Provider {
    /// The source, in words for messages.
    pub name: String,
    source: CredentialsProvider,
}

enum CredentialsProvider {
    Configured { last_read: Mutex<Credentials> },
    KeysFile { path: PathBuf, last_read: Mutex<Credentials> },
    Variables(Credentials),
    WebIdentity { identity: Box<WebIdentity>, session: Mutex<Option<Session>> },
    Files { last_read: Mutex<Credentials> },
    InstanceRole { role: Box<InstanceRole>, session: Mutex<Option<Session>> },
}

impl Provider {
    pub fn find(settings: &Settings<'_>) -> Result<Provider, SettingError> {
        let keys = static_keys(settings, KEYS)?;
        match (keys, settings.first(&[KEYS_FILE])) {
            (Some(_), Some(_)) => Err(SettingError::TwoSourcesOfKeys),
            (Some(keys), None) => {
                let name = format!("{} and {}", KEYS[0], KEYS[1]);
                Ok(Provider {
                    name,
                    source: CredentialsProvider::Configured { last_read: Mutex::new(keys) },
                })
            }
            (None, Some(file)) => Provider::of_keys_file(settings.environment.path(file.value)),
            (None, None) => Provider::of_aws_tools(settings),
        }
    }

    /// The keys for a request that starts now. A session whose keys were `rejected` is replaced.
    pub fn keys(
        &self,
        environment: &Environment,
        rejected: Option<&Credentials>,
    ) -> Result<Credentials, AttemptError> {
        match &self.source {
            CredentialsProvider::Configured { last_read } => {
                let read = match &environment.configured.reread_keys {
                    Some(reread) if rejected.is_some() => complete(&reread()),
                    Some(_) | None => None,
                };
                Ok(newest(last_read, read))
            }
            CredentialsProvider::KeysFile { path, last_read } => {
                Ok(newest(last_read, keys_in(path).ok()))
            }
            CredentialsProvider::Variables(keys) => Ok(keys.clone()),
            CredentialsProvider::WebIdentity { identity, session } => {
                session_keys(session, rejected, &|old| identity.renewed(old, SystemTime::now()))
            }
            CredentialsProvider::Files { last_read } => {
                Ok(newest(last_read, profile_keys(environment)))
            }
            CredentialsProvider::InstanceRole { role, session } => {
                session_keys(session, rejected, &|old| role.renewed(old, SystemTime::now()))
            }
        }
    }

    fn of_keys_file(path: PathBuf) -> Result<Provider, SettingError> {
        let keys = keys_in(&path).map_err(|error| SettingError::KeysFile(Box::new(error)))?;
        let name = format!("the file {}", path.display());
        Ok(Provider {
            name,
            source: CredentialsProvider::KeysFile { path, last_read: Mutex::new(keys) },
        })
    }

    fn of_aws_tools(settings: &Settings<'_>) -> Result<Provider, SettingError> {
        if let Some(keys) = static_keys(settings, VARIABLES)? {
            let name = match keys.token() {
                Some(_) => "AWS_ACCESS_KEY_ID, AWS_SECRET_ACCESS_KEY and AWS_SESSION_TOKEN",
                None => "AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY",
            };
            return Ok(Provider {
                name: name.to_owned(),
                source: CredentialsProvider::Variables(keys),
            });
        }
        // A profile's role is the identity that its user means, whatever else would work.
        if settings.first(&["web_identity_token_file"]).is_none() {
            refuse_unsupported(settings, &["role_arn"], "assuming a role with keys")?;
        }
        let token_file = ["AWS_WEB_IDENTITY_TOKEN_FILE", "web_identity_token_file"];
        if let Some(file) = settings.first(&token_file) {
            return Provider::of_web_identity(settings, file);
        }
        let profile =
            format!("the profile {:?} in {}", settings.profile_name, settings.keys_file.display());
        refuse_unsupported(settings, &["sso_session", "sso_start_url"], "SSO")?;
        if let Some(keys) = static_keys(settings, PROFILE_NAMES)? {
            let source = CredentialsProvider::Files { last_read: Mutex::new(keys) };
            return Ok(Provider { name: profile, source });
        }
        refuse_unsupported(settings, &["login_session"], "SSO")?;
        refuse_unsupported(settings, &["credential_process"], "running a program")?;
        if let Some(role) = InstanceRole::find(settings)? {
            let name = format!("the instance role at {}", role.origin());
            let source = CredentialsProvider::InstanceRole {
                role: Box::new(role),
                session: Mutex::new(None),
            };
            return Ok(Provider { name, source });
        }
        match settings.keys_file.try_exists() {
            Ok(_) => Err(SettingError::NoCredentials { profile }),
            Err(error) => Err(SettingError::UnreadableProfile { profile, error }),
        }
    }

    fn of_web_identity(
        settings: &Settings<'_>,
        token_file: Setting<'_>,
    ) -> Result<Provider, SettingError> {
        // Messages name the file, so a JWT in its place must not get that far.
        if token_file.value.starts_with("eyJ") {
            return Err(SettingError::TokenForFile { name: token_file.name });
        }
        let path = settings.environment.path(token_file.value);
        let name = format!("the web identity in {}", path.display());
        let identity = Box::new(WebIdentity::new(settings, path)?);
        Ok(Provider {
            name,
            source: CredentialsProvider::WebIdentity { identity, session: Mutex::new(None) },
        })
    }
}

/// The lock is held during a renewal, so that only one thread asks for new keys.
fn session_keys(
    session: &Mutex<Option<Session>>,
    rejected: Option<&Credentials>,
    renew: &dyn Fn(Option<Session>) -> Result<Session, AttemptError>,
) -> Result<Credentials, AttemptError> {
    let mut session = session.lock().unwrap_or_else(PoisonError::into_inner);
    let usable = session.take().filter(|old| Some(&old.keys) != rejected);
    let renewed = renew(usable)?;
    let keys = renewed.keys.clone();
    *session = Some(renewed);
    Ok(keys)
}

/// Returns the keys that were just read, or else the previous ones. A file that is being rewritten
/// has no keys for a moment.
fn newest(last_read: &Mutex<Credentials>, read: Option<Credentials>) -> Credentials {
    let mut keys = last_read.lock().unwrap_or_else(PoisonError::into_inner);
    if let Some(current) = read {
        *keys = current;
    }
    keys.clone()
}

fn profile_keys(environment: &Environment) -> Option<Credentials> {
    let settings = environment.settings().ok()?;
    static_keys(&settings, PROFILE_NAMES).ok()?
}

fn keys_in(path: &Path) -> Result<Credentials, SettingError> {
    let keys = keys_file::read(path)?;
    complete(&keys).ok_or_else(|| SettingError::IncompleteKeys(path.to_owned()))
}

fn complete(keys: &Keys) -> Option<Credentials> {
    let [id, secret, token] = keys.each_ref().map(|key| key.as_deref().map(unquoted));
    Some(credentials(id?, secret?, token))
}

/// `names` are those of the key id, the secret and the session token.
fn static_keys(
    settings: &Settings<'_>,
    names: [&'static str; 3],
) -> Result<Option<Credentials>, SettingError> {
    let [id, secret, token] = names.map(|name| settings.first(&[name]));
    let token = token.map(|token| token.value);
    match (id, secret) {
        (Some(id), Some(secret)) => Ok(Some(credentials(id.value, secret.value, token))),
        (Some(id), None) => Err(SettingError::Unpaired { name: id.name, missing: names[1] }),
        (None, Some(secret)) => {
            Err(SettingError::Unpaired { name: secret.name, missing: names[0] })
        }
        (None, None) => Ok(None),
    }
}

fn credentials(id: &str, secret: &str, token: Option<&str>) -> Credentials {
    match token {
        Some(token) => Credentials::new_with_token(id, secret, token),
        None => Credentials::new(id, secret),
    }
}

fn refuse_unsupported(
    settings: &Settings<'_>,
    names: &[&str],
    method: &'static str,
) -> Result<(), SettingError> {
    match settings.first(names) {
        Some(setting) => Err(SettingError::UnsupportedLogin { name: setting.name, method }),
        None => Ok(()),
    }
}
