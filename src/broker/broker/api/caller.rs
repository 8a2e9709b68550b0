//! The sender of a request, and the checks of its rights.

use std::fmt::Display;
use std::sync::Arc;

use tracing::Level;

use crate::broker::authorization::audit::{self, Author, TARGET};
use crate::broker::authorization::decide::{Resource, Rights};
use crate::broker::metadata::image::Topic;
use crate::broker::state::BrokerShard;
use crate::format::acl::Operation;
use crate::logger;
use crate::net::ConnectionInfo;
use crate::wire::control::NO_AUTHORIZED_OPERATIONS;
use crate::wire::error::ErrorCode;
use crate::wire::topics::TopicKey;
use crate::wire::versions;

/// The sender of one request. Each check uses the ACLs that the shard has at that moment. Without
/// an authorizer everything is allowed, and a check costs one comparison.
#[derive(Clone, Copy)]
pub struct Caller<'a> {
    pub(super) broker: &'a BrokerShard,
    /// The connection on which the request arrived.
    pub connection: &'a ConnectionInfo,
    api_key: i16,
}

/// The reason for a check, which decides how its result is logged.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Purpose {
    /// Without the right, the client is refused.
    Requirement,
    /// Without the right, another right may still be enough.
    Alternative,
    /// Without the right, the response leaves out something that the client didn't name.
    Probe,
}

impl<'a> Caller<'a> {
    /// The sender of a request of this API.
    pub fn new(
        broker: &'a BrokerShard,
        connection: &'a ConnectionInfo,
        api_key: i16,
    ) -> Caller<'a> {
        Caller { broker, connection, api_key }
    }

    /// Whether there is an authorizer.
    pub fn is_checked(self) -> bool {
        self.broker.shared.config.authorizer.is_some()
    }

    /// Requires a right.
    ///
    /// # Errors
    /// The AUTHORIZATION_FAILED error of the resource's type. Clients give up after that error, so
    /// it is NOT_LEADER_OR_FOLLOWER until the ACLs are loaded. That concerns Produce and Fetch,
    /// which don't wait for the ACLs.
    #[inline]
    pub fn check(self, operation: Operation, resource: Resource<'_>) -> Result<(), ErrorCode> {
        if !self.is_checked() || self.decide(operation, resource, Purpose::Requirement) {
            return Ok(());
        }
        if !self.broker.is_serving() {
            return Err(ErrorCode::NotLeaderOrFollower);
        }
        Err(match resource {
            Resource::Topic(_) => ErrorCode::TopicAuthorizationFailed,
            Resource::Group(_) => ErrorCode::GroupAuthorizationFailed,
            Resource::TransactionalId(_) => ErrorCode::TransactionalIdAuthorizationFailed,
            Resource::Cluster => ErrorCode::ClusterAuthorizationFailed,
        })
    }

    /// Requires either the right `on_cluster` on the cluster, or `operation` on `resource`.
    ///
    /// # Errors
    /// As [`Caller::check`] for the right on `resource`.
    pub fn check_either(
        self,
        on_cluster: Operation,
        operation: Operation,
        resource: Resource<'_>,
    ) -> Result<(), ErrorCode> {
        if self.decide(on_cluster, Resource::Cluster, Purpose::Alternative) {
            return Ok(());
        }
        self.check(operation, resource)
    }

    /// Whether the caller has a right. Use this where a denial only shortens the response.
    pub fn may(self, operation: Operation, resource: Resource<'_>) -> bool {
        self.decide(operation, resource, Purpose::Probe)
    }

    /// Whether the ACLs let the caller write to at least one topic name.
    pub fn may_write_some_topic(self) -> bool {
        self.with_rights(|rights| self.broker.decisions.borrow_mut().may_write_some_topic(rights))
    }

    /// Looks up a topic that a request names, and requires a right on it. For a name the right is
    /// checked first, so that a refusal doesn't reveal whether the topic exists.
    ///
    /// # Errors
    /// As [`Caller::check`] and [`BrokerShard::topic`].
    #[inline]
    pub fn topic(self, operation: Operation, key: &TopicKey) -> Result<Arc<Topic>, ErrorCode> {
        match key {
            TopicKey::Name(name) => {
                self.check(operation, Resource::Topic(name))?;
                self.broker.topic(key)
            }
            TopicKey::Id(_) => {
                let topic = self.broker.topic(key)?;
                self.check(operation, Resource::Topic(topic.name.as_str()))?;
                Ok(topic)
            }
        }
    }

    /// The "authorized operations" field of a response: a bit for each operation that the caller
    /// may perform on the resource. `is_requested` says whether the request asks for that field.
    pub fn authorized_operations(self, is_requested: bool, resource: Resource<'_>) -> i32 {
        if !is_requested {
            return NO_AUTHORIZED_OPERATIONS;
        }
        if resource == Resource::Cluster && !self.may(Operation::Describe, resource) {
            return 0;
        }
        let (resource_type, _) = resource.parts();
        let mut bits = 0;
        for &operation in resource_type.operations() {
            if self.may(operation, resource) {
                bits += i32::from(operation.bit());
            }
        }
        bits
    }

    /// Writes to the audit log that the caller has changed something, such as an ACL or a user.
    pub fn log_change(self, verb: &str, what: &impl Display) {
        Author::of(self.connection).log(verb, what);
    }

    /// Evaluates `is_allowed` on the caller's rights. Without an authorizer, and for the server's
    /// own forwarder, the result is `true`.
    fn with_rights(self, is_allowed: impl FnOnce(Rights<'_>) -> bool) -> bool {
        let Some(config) = &self.broker.shared.config.authorizer else { return true };
        if self.connection.is_forwarder() {
            return true;
        }
        let principal = &self.connection.principal();
        let address = self.connection.peer.ip();
        // A broker that is starting has no ACLs yet, which could be taken for "open to all".
        if !self.broker.is_serving() {
            return false;
        }
        is_allowed(Rights { config, acls: &self.broker.acls(), principal, address })
    }

    /// Decides whether the caller has a right, and logs the decision.
    fn decide(self, operation: Operation, resource: Resource<'_>, purpose: Purpose) -> bool {
        self.with_rights(|rights| {
            let mut cache = self.broker.decisions.borrow_mut();
            let is_allowed = cache.allows(rights, operation, resource);

            let line = || {
                let api_name = versions::find(self.api_key).map_or("", |api| api.name);
                audit::line(rights, operation, resource, api_name)
            };
            match (is_allowed, purpose) {
                (false, Purpose::Requirement) => {
                    let mut denials = self.broker.denials.borrow_mut();
                    denials.total += 1;
                    let denial = cache.fingerprint(rights, operation, Some(resource));
                    if tracing::enabled!(target: TARGET, Level::DEBUG)
                        || denials.admit(denial, self.broker.uptime_ms())
                    {
                        logger::info!(target: TARGET, "{}", line());
                    }
                }
                (true, Purpose::Requirement | Purpose::Alternative) => {
                    logger::debug!(target: TARGET, "{}", line());
                }
                _ => logger::trace!(target: TARGET, "{}", line()),
            }
            is_allowed
        })
    }
}
