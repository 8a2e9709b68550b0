//! The way into a broker that wants SCRAM and has no user yet.

use std::path::Path;

use super::Listeners;
use super::mechanisms::Verifier;
use crate::broker::metadata::settings::Settings;
use crate::config::{self, ConfigFault, ScramUser, ServerConfig};
use crate::format::kraft::MetadataRecord;
use crate::format::kraft_users::ScramRecord;
use crate::logger;
use crate::security::scram::{self, Scram};

const USER: &str = "uringlog.first.user";
const PASSWORD: &str = "uringlog.first.password";
const FILE: &str = "uringlog.first.password.file";

/// None without a password: it need not be there at later starts.
pub(super) fn credentials(
    config: &ServerConfig,
    warnings: &mut Vec<String>,
) -> Result<Vec<ScramRecord>, ConfigFault> {
    let value = |name| config.value(name).filter(|it| !it.is_empty());
    let (name, password) = match (value(PASSWORD), value(FILE)) {
        (None, None) => return Ok(Vec::new()),
        (Some(password), None) => (PASSWORD, Ok(password.to_owned())),
        (None, Some(path)) => {
            (FILE, config::read_password(Path::new(path), |it| warnings.push(it)))
        }
        (Some(_), Some(_)) => (FILE, Err(format!("{PASSWORD} is set too; keep one"))),
    };
    let password = password.map_err(|why| config.fault(name, &why))?;
    let user = value(USER).ok_or_else(|| config.fault(name, &format!("{USER} is not set")))?;
    if scram::USER_BYTES_MAX < user.len() {
        return Err(
            config.fault(USER, &format!("it has more than {} bytes", scram::USER_BYTES_MAX))
        );
    }
    Ok(Scram::ALL.map(|it| it.credential(user, &password, scram::random_word().into())).into())
}

/// Unlike the first user these are added only to a new log, so one who is deleted stays so.
pub(super) fn initial_users(config: &ServerConfig) -> Vec<ScramRecord> {
    let credential = |ScramUser { mechanism, name, password }: &ScramUser| {
        mechanism.credential(name, password, scram::random_word().into())
    };
    config.scram_users.iter().map(credential).collect()
}

/// Adds it to what a start writes to the metadata log. A user who exists is left alone.
pub fn add(records: &mut Vec<MetadataRecord>, listeners: &Listeners, before: &Settings) {
    let mut settings = before.clone();
    records.iter().for_each(|record| settings.apply(record));
    let known = settings.credentials();
    let first = &listeners.first_user;
    let mut enabled = listeners.all.iter().flat_map(|it| &it.mechanisms);
    let has_scram = enabled.any(|it| matches!(it.verifier, Verifier::Credentials(_)));
    if has_scram && known.is_empty() && first.is_empty() {
        logger::warn!("SCRAM has no user yet; start with {USER}=NAME and URINGLOG_FIRST_PASSWORD");
    }
    let is_new = |it: &&ScramRecord| known.keys().all(|(user, _)| *user != it.user);
    records.extend(first.iter().filter(is_new).cloned().map(MetadataRecord::UserScramCredential));
}
