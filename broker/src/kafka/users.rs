//! DescribeUserScramCredentials and AlterUserScramCredentials. In Kafka a user is nothing but its passwords, so users without
//! one are not shown, and one whose last password is removed keeps its tokens and stays an administrator.

use std::collections::{BTreeMap, BTreeSet};

use highwater_kafka::error::codes::{
    DUPLICATE_RESOURCE, NONE, RESOURCE_NOT_FOUND, UNACCEPTABLE_CREDENTIAL,
    UNSUPPORTED_SASL_MECHANISM,
};
use highwater_kafka::messages::alter_user_scram_credentials::{
    AlterUserScramCredentialsRequest, AlterUserScramCredentialsResponse,
    AlterUserScramCredentialsResult, ScramCredentialUpsertion,
};
use highwater_kafka::messages::describe_user_scram_credentials::{
    CredentialInfo, DescribeUserScramCredentialsRequest, DescribeUserScramCredentialsResponse,
    DescribeUserScramCredentialsResult,
};
use highwater_protocol::messages::{
    AlterUserRequest, DescribeUsersRequest, PasswordKeys, ScramHash, UserDescription, UserPresence,
};
use highwater_security::scram::SaltedPassword;

use super::topics::Refused;
use super::{Deferred, HandleKafka, Handlers, KafkaCall};
use crate::api::Response;
use crate::service::eventual::Eventual;

const fn mechanism_number(hash: ScramHash) -> i8 {
    match hash {
        ScramHash::Sha256 => 1,
        ScramHash::Sha512 => 2,
    }
}

fn described(user: UserDescription) -> DescribeUserScramCredentialsResult {
    let passwords = user.passwords.iter().map(|password| CredentialInfo {
        mechanism: mechanism_number(password.hash),
        iterations: i32::try_from(password.iterations).unwrap_or(i32::MAX),
    });
    DescribeUserScramCredentialsResult {
        credential_infos: passwords.collect(),
        user: user.name,
        error_code: NONE,
        error_message: None,
    }
}

impl HandleKafka for DescribeUserScramCredentialsRequest {
    fn handle(self, call: KafkaCall<'_>) -> Eventual<Response> {
        let to = call.to;
        let users = self.users.into_iter().flatten();
        let mut missing: BTreeSet<String> = users.map(|user| user.name).collect();
        let request = DescribeUsersRequest {
            names: (!missing.is_empty()).then(|| missing.iter().cloned().collect()),
        };
        call.translated::<Self, _>(request, move |result| {
            let mut response = DescribeUserScramCredentialsResponse::default();
            match result {
                Ok(found) => {
                    for user in found.users {
                        if !user.passwords.is_empty() {
                            missing.remove(&user.name);
                            response.results.push(described(user));
                        }
                    }
                    let not_found = |user| DescribeUserScramCredentialsResult {
                        user,
                        error_code: RESOURCE_NOT_FOUND,
                        ..DescribeUserScramCredentialsResult::default()
                    };
                    response.results.extend(missing.into_iter().map(not_found));
                }
                Err(error) => {
                    response.error_code = to.code::<Self>(error.code);
                    response.error_message = Some(error.message);
                }
            }
            response
        })
    }
}

/// The changes of a request, by user. A user with an invalid one gets none.
#[derive(Default)]
struct Changes(BTreeMap<String, Result<AlterUserRequest, Refused>>);

impl Changes {
    /// Adds the change of one password: a new one, or else its removal.
    fn add(&mut self, name: &str, mechanism: i8, new: Option<&ScramCredentialUpsertion>) {
        let entry = self.0.entry(name.to_owned()).or_insert_with(|| {
            Ok(AlterUserRequest {
                name: name.to_owned(),
                presence: UserPresence::Any,
                administrator: None,
                set: Vec::new(),
                remove: Vec::new(),
            })
        });
        if let Ok(request) = entry
            && let Err(refused) = change(request, mechanism, new)
        {
            *entry = Err(refused);
        }
    }
}

fn change(
    request: &mut AlterUserRequest,
    mechanism: i8,
    new: Option<&ScramCredentialUpsertion>,
) -> Result<(), Refused> {
    let mut hashes = ScramHash::ALL.into_iter();
    let Some(hash) = hashes.find(|hash| mechanism_number(*hash) == mechanism) else {
        return Err((UNSUPPORTED_SASL_MECHANISM, "unknown mechanism".to_owned()));
    };
    if request.remove.contains(&hash) || request.set.iter().any(|keys| keys.hash == hash) {
        return Err((DUPLICATE_RESOURCE, "a mechanism is named twice".to_owned()));
    }
    match new {
        Some(new) => request.set.push(keys(hash, new)?),
        None => {
            request.presence = UserPresence::Present;
            request.remove.push(hash);
        }
    }
    Ok(())
}

fn keys(hash: ScramHash, new: &ScramCredentialUpsertion) -> Result<PasswordKeys, Refused> {
    let iterations = u32::try_from(new.iterations).unwrap_or(0);
    let salted = SaltedPassword::from_bytes(hash, &new.salted_password, &new.salt, iterations);
    let message = "the salted password does not have the size of its hash function";
    let salted = salted.ok_or_else(|| (UNACCEPTABLE_CREDENTIAL, message.to_owned()))?;
    Ok(salted.keys())
}

impl Deferred for AlterUserScramCredentialsRequest {
    async fn respond(self, handlers: &Handlers) -> AlterUserScramCredentialsResponse {
        let mut changes = Changes::default();
        for old in &self.deletions {
            changes.add(&old.name, old.mechanism, None);
        }
        for new in &self.upsertions {
            changes.add(&new.name, new.mechanism, Some(new));
            // Each one takes three hashes, and a request may have very many.
            tokio::task::consume_budget().await;
        }
        let mut response = AlterUserScramCredentialsResponse::default();
        for (user, change) in changes.0 {
            let refused = match change {
                Ok(request) => {
                    let error = handlers.ask(request).await.err();
                    error.map(|why| (handlers.to.code::<Self>(why.code), why.message))
                }
                Err(refused) => Some(refused),
            };
            let (code, error_message) = refused.unzip();
            response.results.push(AlterUserScramCredentialsResult {
                user,
                error_code: code.unwrap_or(NONE),
                error_message,
            });
        }
        response
    }
}
