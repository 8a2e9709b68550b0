//! Creates the first SCRAM user from the settings, so that a client can log in to a broker that has
//! no user yet.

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

/// The first user's credentials for all SCRAM mechanisms. There are none if no password is set,
/// because later starts do not need the password.
pub(super) fn credentials(
    config: &ServerConfig,
    warnings: &mut Vec<String>,
) -> Result<Vec<ScramRecord>, ConfigFault> {
    let value_of = |name| config.value(name).filter(|value| !value.is_empty());
    let (password_setting, password) = match (value_of(PASSWORD), value_of(FILE)) {
        (None, None) => return Ok(Vec::new()),
        (Some(password), None) => (PASSWORD, password.to_owned()),
        (None, Some(path)) => {
            let password = config::read_password(Path::new(path), |warning| warnings.push(warning))
                .map_err(|why| config.fault(FILE, &why.to_string()))?;
            (FILE, password)
        }
        (Some(_), Some(_)) => {
            return Err(config.fault(FILE, &format!("{PASSWORD} is set too; keep one")));
        }
    };

    let Some(user) = value_of(USER) else {
        return Err(config.fault(password_setting, &format!("{USER} is not set")));
    };
    if scram::USER_BYTES_MAX < user.len() {
        let why = format!("it has more than {} bytes", scram::USER_BYTES_MAX);
        return Err(config.fault(USER, &why));
    }

    let credential =
        |mechanism: Scram| mechanism.credential(user, &password, scram::random_word().into());
    Ok(Scram::ALL.map(credential).into())
}

/// The credentials of the configured SCRAM users. Unlike the first user, they are added only to a
/// new metadata log, so a user who is deleted stays deleted.
pub(super) fn initial_users(config: &ServerConfig) -> Vec<ScramRecord> {
    let credential = |ScramUser { mechanism, name, password }: &ScramUser| {
        mechanism.credential(name, password, scram::random_word().into())
    };
    config.scram_users.iter().map(credential).collect()
}

/// Adds the first user to the records that a start writes to the metadata log. A user who already
/// exists is left unchanged. `before` has the settings without those records.
pub fn add(records: &mut Vec<MetadataRecord>, listeners: &Listeners, before: &Settings) {
    let mut settings = before.clone();
    for record in records.iter() {
        settings.apply(record);
    }
    let existing = settings.credentials();

    let mut mechanisms = listeners.all.iter().flat_map(|listener| &listener.mechanisms);
    let has_scram = mechanisms.any(|enabled| matches!(enabled.verifier, Verifier::Credentials(_)));
    if has_scram && existing.is_empty() && listeners.first_user.is_empty() {
        logger::warn!("SCRAM has no user yet; start with {USER}=NAME and URINGLOG_FIRST_PASSWORD");
    }

    for credential in &listeners.first_user {
        let user_exists = existing.keys().any(|(user, _)| *user == credential.user);
        if !user_exists {
            records.push(MetadataRecord::UserScramCredential(credential.clone()));
        }
    }
}
