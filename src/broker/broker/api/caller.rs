//! Who sends a request, and the questions that APIs ask about it.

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

/// The sender of one request. Every question is decided by the image that its shard shows at that
/// moment; without an authorizer the response is yes, for one comparison.
#[derive(Clone, Copy)]
pub struct Caller<'a> {
    broker: &'a BrokerShard,
    /// What the request came by.
    pub connection: &'a ConnectionInfo,
    api_key: i16,
}

/// What a no means, and so how it is logged.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Purpose {
    /// The client is refused.
    Requirement,
    /// Another right may do as well.
    Alternative,
    /// Something that the client didn't name is left out.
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
    /// The resource's AUTHORIZATION_FAILED. Clients give up after that, so Produce and Fetch, which
    /// don't wait for the ACLs to be loaded, hear NOT_LEADER_OR_FOLLOWER until then.
    #[inline]
    pub fn check(self, operation: Operation, resource: Resource<'_>) -> Result<(), ErrorCode> {
        if !self.is_checked() || self.decide(operation, resource, Purpose::Requirement) {
            return Ok(());
        }
        Err(match resource {
            _ if !self.broker.is_serving() => ErrorCode::NotLeaderOrFollower,
            Resource::Topic(_) => ErrorCode::TopicAuthorizationFailed,
            Resource::Group(_) => ErrorCode::GroupAuthorizationFailed,
            Resource::TransactionalId(_) => ErrorCode::TransactionalIdAuthorizationFailed,
            Resource::Cluster => ErrorCode::ClusterAuthorizationFailed,
        })
    }

    /// Requires one of two rights, the first on the cluster.
    ///
    /// # Errors
    /// As [`Caller::check`] for the second.
    pub fn check_either(
        self,
        on_cluster: Operation,
        operation: Operation,
        resource: Resource<'_>,
    ) -> Result<(), ErrorCode> {
        match self.decide(on_cluster, Resource::Cluster, Purpose::Alternative) {
            true => Ok(()),
            false => self.check(operation, resource),
        }
    }

    /// Asks for a right whose lack only shortens the response.
    pub fn may(self, operation: Operation, resource: Resource<'_>) -> bool {
        self.decide(operation, resource, Purpose::Probe)
    }

    /// Whether there could be a topic that it may write to.
    pub fn may_write_some_topic(self) -> bool {
        self.ask(|rights| self.broker.decisions.borrow_mut().may_write_some_topic(rights))
    }

    /// The topic that a request names, for an operation. A name is looked up only once the right is
    /// known, so that a refusal doesn't tell whether it exists.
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

    /// The authorized operations of a response.
    pub fn operations(self, is_asked: bool, resource: Resource<'_>) -> i32 {
        if !is_asked {
            return NO_AUTHORIZED_OPERATIONS;
        }
        if resource == Resource::Cluster && !self.may(Operation::Describe, resource) {
            return 0;
        }
        let all = resource.parts().0.operations().iter();
        all.filter(|it| self.may(**it, resource)).map(|it| i32::from(it.bit())).sum()
    }

    /// Logs that it has changed something, such as an ACL or a user.
    pub fn log_change(self, verb: &str, what: &impl Display) {
        Author::of(self.connection).log(verb, what);
    }

    fn ask(self, question: impl FnOnce(Rights<'_>) -> bool) -> bool {
        let Some(config) = &self.broker.shared.config.authorizer else { return true };
        let principal = &self.connection.principal();
        let address = self.connection.peer.ip();
        // The image of a broker that is starting has no ACLs, which may mean "open to all".
        self.broker.is_serving()
            && question(Rights { config, acls: &self.broker.acls(), principal, address })
    }

    fn decide(self, operation: Operation, resource: Resource<'_>, purpose: Purpose) -> bool {
        self.ask(|rights| {
            let mut cache = self.broker.decisions.borrow_mut();
            let is_allowed = cache.allows(rights, operation, resource);
            let api = || versions::find(self.api_key).map_or("", |api| api.name);
            let line = || audit::line(rights, operation, resource, api());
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
