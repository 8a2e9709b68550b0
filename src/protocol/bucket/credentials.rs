//! Finds credentials: in a server's settings, and then in the order of the AWS tools: variables, a
//! web identity, the shared files, an instance role. The last is used only if a setting says so.

use std::path::{Path, PathBuf};
use std::sync::{Mutex, PoisonError};
use std::time::SystemTime;

use rusty_s3::Credentials;

use super::configured::{KEYS, KEYS_FILE, Keys};
use super::environment::{Environment, INSTANCE_ROLE_VARIABLE, Settings};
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
    source: Source,
}

enum Source {
    Configured { last_read: Mutex<Credentials> },
    KeysFile { path: PathBuf, last_read: Mutex<Credentials> },
    Variables(Credentials),
    WebIdentity { identity: Box<WebIdentity>, session: Mutex<Option<Session>> },
    Files { last_read: Mutex<Credentials> },
    InstanceRole { role: Box<InstanceRole>, session: Mutex<Option<Session>> },
}

impl Provider {
    pub fn find(settings: &Settings<'_>) -> Result<Provider, String> {
        match (static_keys(settings, KEYS)?, settings.first(&[KEYS_FILE])) {
            (Some(_), Some(_)) => {
                Err(format!("{} and {KEYS_FILE} are both set; keep one", KEYS[0]))
            }
            (Some(keys), None) => {
                let name = format!("{} and {}", KEYS[0], KEYS[1]);
                Ok(Provider { name, source: Source::Configured { last_read: Mutex::new(keys) } })
            }
            (None, Some(file)) => {
                let path = settings.environment.path(file.value);
                let keys = keys_in(&path).map_err(|why| format!("{KEYS_FILE}: {why}"))?;
                let name = format!("the file {}", path.display());
                Ok(Provider {
                    name,
                    source: Source::KeysFile { path, last_read: Mutex::new(keys) },
                })
            }
            (None, None) => Provider::of_aws_tools(settings),
        }
    }

    fn of_aws_tools(settings: &Settings<'_>) -> Result<Provider, String> {
        if let Some(keys) = static_keys(settings, VARIABLES)? {
            let name = match keys.token() {
                Some(_) => "AWS_ACCESS_KEY_ID, AWS_SECRET_ACCESS_KEY and AWS_SESSION_TOKEN",
                None => "AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY",
            };
            return Ok(Provider { name: name.to_owned(), source: Source::Variables(keys) });
        }
        // A profile's role is the identity that its user means, whatever else would work.
        if settings.first(&["web_identity_token_file"]).is_none() {
            refuse_unsupported(settings, &["role_arn"], "assuming a role with keys")?;
        }
        let token_file = ["AWS_WEB_IDENTITY_TOKEN_FILE", "web_identity_token_file"];
        if let Some(file) = settings.first(&token_file) {
            // Messages name the file, so a JWT in its place must not get that far.
            if file.value.starts_with("eyJ") {
                return Err(format!("{} holds a token; name the token's file", file.name));
            }
            let file = settings.environment.path(file.value);
            let name = format!("the web identity in {}", file.display());
            let identity = Box::new(WebIdentity::new(settings, file)?);
            let source = Source::WebIdentity { identity, session: Mutex::new(None) };
            return Ok(Provider { name, source });
        }
        let name =
            format!("the profile {:?} in {}", settings.profile_name, settings.keys_file.display());
        refuse_unsupported(settings, &["sso_session", "sso_start_url"], "SSO")?;
        if let Some(keys) = static_keys(settings, PROFILE_NAMES)? {
            return Ok(Provider { name, source: Source::Files { last_read: Mutex::new(keys) } });
        }
        refuse_unsupported(settings, &["login_session"], "SSO")?;
        refuse_unsupported(settings, &["credential_process"], "running a program")?;
        if let Some(role) = InstanceRole::find(settings)? {
            let name = format!("the instance role at {}", role.origin());
            let source = Source::InstanceRole { role: Box::new(role), session: Mutex::new(None) };
            return Ok(Provider { name, source });
        }
        if let Err(error) = settings.keys_file.try_exists() {
            return Err(format!("cannot read {name}: {error}; set HOME to this user's directory"));
        }
        Err(format!(
            "no credentials were found, and the metadata service of an instance or container is \
             not asked; set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or add keys to {name}, or \
             on EC2 set {INSTANCE_ROLE_VARIABLE}=true"
        ))
    }

    /// The keys for a request that starts now. A session whose keys were `rejected` is replaced.
    pub fn keys(
        &self,
        environment: &Environment,
        rejected: Option<&Credentials>,
    ) -> Result<Credentials, String> {
        let renew = |session: &Mutex<Option<Session>>, renewed: &dyn Fn(_) -> Result<_, String>| {
            let mut session = session.lock().unwrap_or_else(PoisonError::into_inner);
            let usable = session.take().filter(|it| Some(&it.keys) != rejected);
            Ok(session.insert(renewed(usable)?).keys.clone())
        };
        match &self.source {
            Source::Configured { last_read } => {
                let reread = rejected.and(environment.configured.reread_keys.as_ref());
                Ok(newest(last_read, reread.and_then(|it| complete(&it()))))
            }
            Source::KeysFile { path, last_read } => Ok(newest(last_read, keys_in(path).ok())),
            Source::Variables(keys) => Ok(keys.clone()),
            Source::WebIdentity { identity, session } => {
                renew(session, &|it| identity.renewed(it, SystemTime::now()))
            }
            Source::Files { last_read } => {
                let read = environment.settings().and_then(|it| static_keys(&it, PROFILE_NAMES));
                Ok(newest(last_read, read.ok().flatten()))
            }
            Source::InstanceRole { role, session } => {
                renew(session, &|it| role.renewed(it, SystemTime::now()))
            }
        }
    }
}

/// A file that is being rewritten has no keys for a moment, and the last ones then stay in use.
fn newest(last_read: &Mutex<Credentials>, read: Option<Credentials>) -> Credentials {
    let mut keys = last_read.lock().unwrap_or_else(PoisonError::into_inner);
    if let Some(current) = read {
        *keys = current;
    }
    keys.clone()
}

fn keys_in(path: &Path) -> Result<Credentials, String> {
    complete(&keys_file::read(path)?).ok_or_else(|| {
        format!(
            "{} lacks a key; write the lines AWS_ACCESS_KEY_ID=ID and AWS_SECRET_ACCESS_KEY=SECRET",
            path.display()
        )
    })
}

fn complete(keys: &Keys) -> Option<Credentials> {
    match keys.each_ref().map(|it| it.as_deref().map(unquoted)) {
        [id, secret, Some(token)] => Some(Credentials::new_with_token(id?, secret?, token)),
        [id, secret, None] => Some(Credentials::new(id?, secret?)),
    }
}

/// `names` are those of the key id, the secret and the session token.
fn static_keys(settings: &Settings<'_>, names: [&str; 3]) -> Result<Option<Credentials>, String> {
    match names.map(|name| settings.first(&[name])) {
        [Some(id), Some(secret), Some(token)] => {
            Ok(Some(Credentials::new_with_token(id.value, secret.value, token.value)))
        }
        [Some(id), Some(secret), None] => Ok(Some(Credentials::new(id.value, secret.value))),
        [Some(id), None, _] => Err(format!("{} is set without {}; set both", id.name, names[1])),
        [None, Some(it), _] => Err(format!("{} is set without {}; set both", it.name, names[0])),
        [None, None, _] => Ok(None),
    }
}

fn refuse_unsupported(settings: &Settings<'_>, names: &[&str], method: &str) -> Result<(), String> {
    let Some(setting) = settings.first(names) else { return Ok(()) };
    Err(format!(
        "{}: {method} is not supported; set the variables that 'aws configure export-credentials \
         --format env' prints",
        setting.name
    ))
}
