//! Finds credentials in the order of the AWS tools: variables, a web identity, the shared files.
//! No metadata address is ever asked.

use std::sync::{Mutex, PoisonError};
use std::time::SystemTime;

use rusty_s3::Credentials;

use super::environment::{Environment, Settings};
use super::web_identity::{Session, WebIdentity};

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
    Variables(Credentials),
    WebIdentity { identity: Box<WebIdentity>, session: Mutex<Option<Session>> },
    Files { last_read: Mutex<Credentials> },
}

impl Provider {
    pub fn find(settings: &Settings<'_>) -> Result<Provider, String> {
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
        if let Err(error) = settings.keys_file.try_exists() {
            return Err(format!("cannot read {name}: {error}; set HOME to this user's directory"));
        }
        Err(format!(
            "no credentials were found, and the metadata service of an instance or container is \
             not asked; set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or add keys to {name}"
        ))
    }

    /// The keys for a request that starts now. A session whose keys were `rejected` is replaced.
    pub fn keys(
        &self,
        environment: &Environment,
        rejected: Option<&Credentials>,
    ) -> Result<Credentials, String> {
        match &self.source {
            Source::Variables(keys) => Ok(keys.clone()),
            Source::WebIdentity { identity, session } => {
                let mut session = session.lock().unwrap_or_else(PoisonError::into_inner);
                let usable = session.take().filter(|it| Some(&it.keys) != rejected);
                Ok(session.insert(identity.renewed(usable, SystemTime::now())?).keys.clone())
            }
            Source::Files { last_read } => {
                let mut keys = last_read.lock().unwrap_or_else(PoisonError::into_inner);
                // A file that is being rewritten has no keys for a moment.
                let read = environment.settings().and_then(|it| static_keys(&it, PROFILE_NAMES));
                if let Ok(Some(current)) = read {
                    *keys = current;
                }
                Ok(keys.clone())
            }
        }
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
