//! DescribeUserScramCredentials (50), version 0: lists each user's mechanisms, but never the keys.
//! A null or empty list of names asks for all users.

use std::collections::BTreeMap;

use kafka_protocol::messages::DescribeUserScramCredentialsRequest;
use kafka_protocol::messages::describe_user_scram_credentials_response::{
    CredentialInfo, DescribeUserScramCredentialsResponse, DescribeUserScramCredentialsResult,
};

use crate::broker::api::text;
use crate::broker::state::BrokerShard;
use crate::wire::error::ErrorCode;

/// Answers a request.
pub async fn respond(
    broker: &BrokerShard,
    request: DescribeUserScramCredentialsRequest,
) -> DescribeUserScramCredentialsResponse {
    broker.served().await;
    let image = broker.image();
    let credentials = image.settings().credentials();

    let mut occurrences: BTreeMap<String, u32> = BTreeMap::new();
    for user in request.users.iter().flatten() {
        *occurrences.entry(user.name.to_string()).or_default() += 1;
    }
    if occurrences.is_empty() {
        occurrences.extend(credentials.keys().map(|(user, _)| (user.clone(), 1)));
    }

    let results = occurrences.into_iter().map(|(user, count)| {
        let result = DescribeUserScramCredentialsResult::default().with_user(text(&user));
        if count > 1 {
            let message = format!(
                "Cannot describe SCRAM credentials for the same user twice in a single request: \
                 {user}"
            );
            let error = ErrorCode::DuplicateResource.to_wire();
            return result.with_error_code(error).with_error_message(Some(text(&message)));
        }
        let user_credentials = credentials.iter().filter(|((name, _), _)| *name == user);
        let infos = user_credentials.map(|((_, mechanism), credential)| {
            CredentialInfo::default()
                .with_mechanism(*mechanism)
                .with_iterations(credential.iterations)
        });
        let infos: Vec<CredentialInfo> = infos.collect();
        if infos.is_empty() {
            let message =
                format!("Attempt to describe a user credential that does not exist: {user}");
            let error = ErrorCode::ResourceNotFound.to_wire();
            return result.with_error_code(error).with_error_message(Some(text(&message)));
        }
        result.with_error_message(None).with_credential_infos(infos)
    });
    DescribeUserScramCredentialsResponse::default()
        .with_error_message(Some(text("")))
        .with_results(results.collect())
}
