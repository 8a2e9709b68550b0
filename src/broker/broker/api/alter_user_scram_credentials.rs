//! AlterUserScramCredentials (51), version 0: credentials are set and deleted. They are kept in the
//! metadata log. A deletion closes the connections that have logged in with that credential.
//!
//! A client sends the salted password. Only the keys derived from it are stored (RFC 5802).

use std::collections::BTreeMap;

use kafka_protocol::messages::alter_user_scram_credentials_request::{
    AlterUserScramCredentialsRequest, ScramCredentialUpsertion,
};
use kafka_protocol::messages::alter_user_scram_credentials_response::{
    AlterUserScramCredentialsResponse, AlterUserScramCredentialsResult,
};

use crate::broker::api::caller::Caller;
use crate::broker::api::text;
use crate::broker::metadata::errors::Refusal;
use crate::broker::metadata::image::Image;
use crate::broker::metadata::settings::CREDENTIALS_MAX;
use crate::broker::state::BrokerShard;
use crate::broker::state::commands::Decide;
use crate::format::kraft::MetadataRecord;
use crate::format::kraft_users::ScramRecord;
use crate::security::protocol::Mechanism;
use crate::security::scram::{self, ITERATIONS, Scram};
use crate::wire::error::ErrorCode;

/// Longest name, salt and salted password, in bytes.
const BYTES_MAX: usize = scram::USER_BYTES_MAX;

/// Answers a request.
pub async fn respond(
    broker: &BrokerShard,
    caller: Caller<'_>,
    request: AlterUserScramCredentialsRequest,
) -> AlterUserScramCredentialsResponse {
    broker.served().await;
    let mut changes: Vec<Decide> = Vec::new();
    let mut audit_texts = Vec::new();
    for (user, change) in changes_by_user(&request) {
        match change {
            Ok(change) => {
                audit_texts.push((user.clone(), Ok(change.audit_text())));
                changes.push(Box::new(move |image: &Image| decide(image, &user, change)));
            }
            Err(refusal) => audit_texts.push((user, Err(refusal))),
        }
    }

    // The controller returns one outcome for each user whose change has passed the checks.
    let is_trial = false;
    let mut outcomes = broker.change(changes, is_trial).await.into_iter();
    let results = audit_texts.into_iter().map(|(user, audit_text)| {
        let outcome = audit_text.and_then(|audit_text| {
            outcomes.next().expect("every change is answered")?;
            caller.log_change(&audit_text, &format_args!("User:{user}"));
            Ok(())
        });
        let result = AlterUserScramCredentialsResult::default().with_user(text(&user));
        match outcome {
            Ok(()) => result.with_error_message(None),
            Err(refusal) => result
                .with_error_code(refusal.code.to_wire())
                .with_error_message(Some(text(&refusal.message))),
        }
    });
    AlterUserScramCredentialsResponse::default().with_results(results.collect())
}

/// Checks the deletions and upsertions of a request. A user who is named twice is refused.
fn changes_by_user(
    request: &AlterUserScramCredentialsRequest,
) -> BTreeMap<String, Result<Change, Refusal>> {
    let deletions = request.deletions.iter().map(|deletion| {
        let check = check_user_and_mechanism(&deletion.name, deletion.mechanism);
        (deletion.name.to_string(), check.map(|_| Change::Delete(deletion.mechanism)))
    });
    let upsertions = request
        .upsertions
        .iter()
        .map(|credential| (credential.name.to_string(), upsertion(credential)));

    let mut changes = BTreeMap::new();
    for (user, mut change) in deletions.chain(upsertions) {
        if changes.contains_key(&user) {
            let message = "A user credential cannot be altered twice in the same request";
            change = Err(Refusal::new(ErrorCode::DuplicateResource, message));
        }
        changes.insert(user, change);
    }
    changes
}

/// A change of one user's credential.
enum Change {
    /// Deletes the credential for the mechanism with this code.
    Delete(i8),
    Set(ScramRecord),
}

impl Change {
    /// Describes the change for the audit log: whoever sets a password can log in as that user.
    fn audit_text(&self) -> String {
        let (verb, code) = match self {
            Change::Delete(code) => ("deleted", *code),
            Change::Set(record) => ("set", record.mechanism),
        };
        let mechanism = Mechanism::Scram(Scram::of_code(code).expect("it was checked"));
        format!("{verb} the {} password of", mechanism.name())
    }
}

fn unacceptable(message: &str) -> Refusal {
    Refusal::new(ErrorCode::UnacceptableCredential, message)
}

fn check_user_and_mechanism(name: &str, mechanism: i8) -> Result<Scram, Refusal> {
    if name.is_empty() {
        return Err(unacceptable("Username must not be empty"));
    }
    if BYTES_MAX < name.len() {
        return Err(unacceptable("Username is too long"));
    }
    Scram::of_code(mechanism)
        .ok_or_else(|| Refusal::new(ErrorCode::UnsupportedSaslMechanism, "Unknown SCRAM mechanism"))
}

fn upsertion(credential: &ScramCredentialUpsertion) -> Result<Change, Refusal> {
    let scram = check_user_and_mechanism(&credential.name, credential.mechanism)?;
    if credential.iterations < *ITERATIONS.start() {
        return Err(unacceptable("Too few iterations"));
    }
    if *ITERATIONS.end() < credential.iterations {
        return Err(unacceptable("Too many iterations"));
    }
    if BYTES_MAX < credential.salt.len().max(credential.salted_password.len()) {
        return Err(unacceptable("Salt or salted password is too long"));
    }
    let (stored_key, server_key) = scram.keys(&credential.salted_password);
    Ok(Change::Set(ScramRecord {
        user: credential.name.to_string(),
        mechanism: credential.mechanism,
        salt: credential.salt.to_vec(),
        stored_key,
        server_key,
        iterations: credential.iterations,
    }))
}

fn decide(image: &Image, user: &str, change: Change) -> Result<Vec<MetadataRecord>, Refusal> {
    let credentials = image.settings().credentials();
    match change {
        Change::Set(_) if CREDENTIALS_MAX <= credentials.len() => {
            let message = format!("there are {CREDENTIALS_MAX} credentials, which is the limit");
            Err(Refusal::new(ErrorCode::PolicyViolation, message))
        }
        Change::Set(record) => Ok(vec![MetadataRecord::UserScramCredential(record)]),
        Change::Delete(mechanism) => {
            if !credentials.contains_key(&(user.to_owned(), mechanism)) {
                let message = "Attempt to delete a user credential that does not exist";
                return Err(Refusal::new(ErrorCode::ResourceNotFound, message));
            }
            let user = user.to_owned();
            Ok(vec![MetadataRecord::RemoveUserScramCredential { user, mechanism }])
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn bytes(hex: &str) -> Vec<u8> {
        let byte = |pair: &[u8]| {
            let text = str::from_utf8(pair).expect("ASCII");
            u8::from_str_radix(text, 16).expect("hexadecimal")
        };
        hex.as_bytes().chunks(2).map(byte).collect()
    }

    /// In the exchange of RFC 7677 the user's password is "pencil", salted 4,096 times. The server
    /// key derived from it produces the signature that the RFC prints.
    #[test]
    fn keys_are_those_of_rfc_7677() {
        let salted = "c4a49510323ab4f952cac1fa99441939e78ea74d6be81ddf7096e87513dc615d";
        let (stored, server) = Scram::Sha256.keys(&bytes(salted));
        let expected = "586e5df283e6dceb5c3e791d8b8528ec191e664045ce971792e2e6b5bb13e2a6";
        assert_eq!(stored, bytes(expected));
        let expected = "c1f3cbc1c13a9d35a14c0990eed97629ea225863e566a4314ab99f3f00e5d9d5";
        assert_eq!(server, bytes(expected));
        let (stored, server) = Scram::Sha512.keys(&bytes(salted));
        assert_eq!((stored.len(), server.len()), (64, 64));
    }

    #[test]
    fn weak_and_nameless_credentials_are_refused() {
        let wanted = |name: &str, mechanism, iterations| {
            let wanted = ScramCredentialUpsertion::default()
                .with_name(text(name))
                .with_mechanism(mechanism)
                .with_iterations(iterations);
            upsertion(&wanted).map(drop).map_err(|refusal| refusal.message)
        };
        assert_eq!(wanted("bob", 1, 4_096), Ok(()));
        assert_eq!(wanted("bob", 2, 16_384), Ok(()));
        assert_eq!(wanted("bob", 1, 4_095), Err("Too few iterations".to_owned()));
        assert_eq!(wanted("bob", 1, 16_385), Err("Too many iterations".to_owned()));
        assert_eq!(wanted("", 1, 4_096), Err("Username must not be empty".to_owned()));
        assert_eq!(wanted("bob", 0, 4_096), Err("Unknown SCRAM mechanism".to_owned()));
    }

    #[test]
    fn only_what_is_there_can_be_deleted() {
        let mut image = Image::default();
        let gone = decide(&image, "bob", Change::Delete(1)).map_err(|refusal| refusal.code);
        assert_eq!(gone, Err(ErrorCode::ResourceNotFound));
        let wanted = ScramCredentialUpsertion::default()
            .with_name(text("bob"))
            .with_mechanism(1)
            .with_iterations(4_096);
        let change = upsertion(&wanted).map_err(|refusal| refusal.message).expect("legal");
        for record in decide(&image, "bob", change).expect("legal") {
            image.apply(&record).expect("it was decided on this image");
        }
        let gone = decide(&image, "bob", Change::Delete(1)).expect("it is there");
        assert_eq!(gone.len(), 1);
    }
}
