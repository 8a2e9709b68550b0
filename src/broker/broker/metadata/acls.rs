//! The ACLs of the image, indexed by resource and by principal.
//!
//! The maps are persistent: an image shares all but a few nodes with the one before it, so a change
//! costs about the same among 100,000 ACLs as among ten.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;

use rpds::{HashTrieMapSync, RedBlackTreeMapSync};

use crate::broker::metadata::network::Network;
use crate::format::acl::{
    Acl, AclFilter, AclId, EVERYONE, PatternType, Permission, ResourceType, WILDCARD,
};

/// The most ACLs. The limit ensures that one response can list them all.
pub const ACLS_MAX: usize = 500_000;
/// The most bytes in the texts of all ACLs, so that one response can list them all.
pub const ACLS_TEXT_BYTES_MAX: usize = 64 << 20;

/// The bounds of a range that covers all ids.
const LOWEST_ID: AclId = [0; 16];
const HIGHEST_ID: AclId = [u8::MAX; 16];

/// The invariant behind the `expect`s of a removal.
const INDEXED: &str = "every ACL is in every index";

/// The principal and the host that an ACL applies to. In either field `None` is the wildcard.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct Subject {
    principal: Option<Arc<str>>,
    host: Option<Host>,
}

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
enum Host {
    Address(IpAddr),
    Network(Network),
    /// Any other text, such as a host name. Kafka stores it, but it matches no client.
    Other(Box<str>),
}

impl Subject {
    fn new(principal: &str, host: &str) -> Subject {
        Subject {
            principal: if principal == EVERYONE { None } else { Some(principal.into()) },
            host: if host == WILDCARD { None } else { Some(Host::parse(host)) },
        }
    }
}

impl Host {
    fn parse(text: &str) -> Host {
        // Java writes a link-local address with its zone, as in `fe80::1%eth0`.
        let without_zone = match text.split_once('%') {
            Some((address, zone)) if !zone.contains('/') => address,
            _ => text,
        };
        if let Ok(address) = without_zone.parse::<IpAddr>() {
            return Host::Address(address.to_canonical());
        }
        match Network::parse(text) {
            Some(network) => Host::Network(network),
            None => Host::Other(text.into()),
        }
    }
}

/// An ACL with its id.
pub type Entry = Arc<(AclId, Acl)>;

/// The ACLs of one name or prefix, by subject. Neither the map nor a list in it is ever empty.
pub type Entries = RedBlackTreeMapSync<Subject, Vec<Entry>>;

type ByName = HashTrieMapSync<Box<str>, Entries>;

/// The ACLs of one type of resource.
#[derive(Clone, Default, Debug)]
struct Resources {
    literal: ByName,
    prefixed: ByName,
    /// The number of ACLs for each length of prefix. A lookup tries only these lengths.
    prefix_lengths: BTreeMap<usize, usize>,
}

/// All ACLs.
#[derive(Clone, Default, Debug)]
pub struct Acls {
    by_id: HashTrieMapSync<AclId, Entry>,
    by_resource: BTreeMap<ResourceType, Resources>,
    by_subject: RedBlackTreeMapSync<(Subject, AclId), Entry>,
    text_bytes: usize,
    version: u64,
    /// The number of ACLs for each prefix length of a network, or `None` if networks match no
    /// client.
    network_lengths: Option<BTreeMap<u8, usize>>,
    /// Whether an ACL with a network can allow an operation; see [`Acls::counts`].
    allows_networks: bool,
}

impl Acls {
    /// Makes an empty set in which hosts in CIDR notation match clients, as in Kafka 4.4. In the
    /// default set they don't, as in Kafka 4.3.
    pub fn with_networks() -> Acls {
        Acls { network_lengths: Some(BTreeMap::new()), ..Acls::default() }
    }

    /// Whether an ACL that matches a client has an effect. Until the cluster's `metadata.version`
    /// has networks, only some of its brokers may understand them. An ACL with a network can then
    /// deny, but not allow.
    pub fn counts(&self, acl: &Acl) -> bool {
        self.allows_networks || acl.permission == Permission::Deny || !acl.host.contains('/')
    }

    pub(super) fn allow_networks(&mut self, allows: bool) {
        self.allows_networks = allows;
        self.version += 1;
    }

    /// All subjects that match a client. Each combines the client's principal or the wildcard with
    /// its address, a network that contains the address, or the wildcard.
    pub fn subjects_of(
        &self,
        principal: &Arc<str>,
        address: IpAddr,
    ) -> impl Iterator<Item = Subject> + Clone {
        let address = address.to_canonical();
        let lengths = self.network_lengths.iter().flat_map(BTreeMap::keys);
        let networks = lengths.filter_map(move |&length| Network::around(address, length));
        let hosts = std::iter::once(Some(Host::Address(address)))
            .chain(networks.map(|network| Some(Host::Network(network))))
            .chain([None]);
        let principals = [Some(principal), None];
        principals.into_iter().flat_map(move |principal| {
            hosts.clone().map(move |host| Subject { principal: principal.cloned(), host })
        })
    }

    /// The number of ACLs.
    pub fn count(&self) -> usize {
        self.by_id.size()
    }

    /// The total bytes of the ACLs' names, principals and hosts.
    pub fn text_bytes(&self) -> usize {
        self.text_bytes
    }

    /// A number that grows with every change.
    pub fn version(&self) -> u64 {
        self.version
    }

    pub(super) fn set_version(&mut self, version: u64) {
        self.version = version;
    }

    /// Whether an equal ACL exists, under any id.
    pub fn contains(&self, acl: &Acl) -> bool {
        let subject = Subject::new(&acl.principal, &acl.host);
        for entries in self.covering(acl.resource_type, &acl.name) {
            let Some(list) = entries.get(&subject) else { continue };
            if list.iter().map(Arc::as_ref).any(|(_, existing)| existing == acl) {
                return true;
            }
        }
        false
    }

    /// The ACLs that apply to a resource: those of its name, of each prefix of its name, and of the
    /// wildcard.
    pub fn covering(&self, kind: ResourceType, name: &str) -> impl Iterator<Item = &Entries> {
        self.by_resource.get(&kind).into_iter().flat_map(move |resources| {
            // A resource that is named like the wildcard must not get those entries twice.
            let of_name = if name == WILDCARD { None } else { resources.literal.get(name) };
            let lengths = resources.prefix_lengths.range(..=name.len());
            let of_prefixes = lengths.filter_map(|(&length, _)| {
                let prefix = name.get(..length)?;
                resources.prefixed.get(prefix)
            });
            let of_wildcard = resources.literal.get(WILDCARD);
            of_name.into_iter().chain(of_prefixes).chain(of_wildcard)
        })
    }

    /// All ACLs, in no particular order.
    pub fn all(&self) -> impl Iterator<Item = &Entry> {
        self.by_id.values()
    }

    /// The ACLs of one subject.
    pub fn of_subject<'a>(
        &'a self,
        subject: &Subject,
    ) -> impl Iterator<Item = &'a Entry> + use<'a> {
        let keys = (subject.clone(), LOWEST_ID)..=(subject.clone(), HIGHEST_ID);
        self.by_subject.range(keys).map(|(_, entry)| entry)
    }

    /// All ACLs that a filter matches, and as few others as the indexes allow.
    pub fn candidates<'a>(
        &'a self,
        filter: &'a AclFilter,
    ) -> Box<dyn Iterator<Item = &'a Entry> + 'a> {
        // Subjects are sorted by principal and then by host, so a host narrows the search only
        // together with a principal.
        let principal = filter.principal.as_deref();
        let host = if principal.is_some() { filter.host.as_deref() } else { None };

        // The wildcards sort first, so the subjects that can match follow `first` without a gap.
        let first = Subject::new(principal.unwrap_or(EVERYONE), host.unwrap_or(WILDCARD));
        let can_match = {
            let first = first.clone();
            move |subject: &Subject| {
                (principal.is_none() || subject.principal == first.principal)
                    && (host.is_none() || subject.host == first.host)
            }
        };

        let Some(name) = &filter.name else {
            let from_first = self.by_subject.range((first, LOWEST_ID)..);
            let matching = from_first.take_while(move |((subject, _), _)| can_match(subject));
            return Box::new(matching.map(|(_, entry)| entry));
        };
        let of_name = self.by_resource.keys().flat_map(|kind| self.covering(*kind, name));
        Box::new(of_name.flat_map(move |entries| {
            let can_match = can_match.clone();
            let from_first = entries.range(first.clone()..);
            from_first.take_while(move |(subject, _)| can_match(subject)).flat_map(|(_, list)| list)
        }))
    }

    /// Adds an ACL. Returns `false` and changes nothing if its id is taken.
    #[must_use]
    pub fn insert(&mut self, id: AclId, acl: &Acl) -> bool {
        if self.by_id.contains_key(&id) {
            return false;
        }
        let entry = Arc::new((id, acl.clone()));
        let subject = Subject::new(&acl.principal, &acl.host);
        if let Some(lengths) = &mut self.network_lengths
            && let Some(Host::Network(network)) = &subject.host
        {
            *lengths.entry(network.length).or_default() += 1;
        }
        self.by_id.insert_mut(id, entry.clone());
        self.by_subject.insert_mut((subject.clone(), id), entry.clone());
        self.by_resource.entry(acl.resource_type).or_default().insert(subject, &entry);
        self.text_bytes += acl.text_bytes();
        self.version += 1;
        true
    }

    /// Removes an ACL. Returns `false` if no ACL has that id.
    #[must_use]
    pub fn remove(&mut self, id: AclId) -> bool {
        let Some(entry) = self.by_id.get(&id).cloned() else { return false };
        let (_, acl) = entry.as_ref();
        let subject = Subject::new(&acl.principal, &acl.host);
        if let Some(lengths) = &mut self.network_lengths
            && let Some(Host::Network(network)) = &subject.host
        {
            count_down(lengths, network.length);
        }
        self.by_id.remove_mut(&id);
        self.by_resource.get_mut(&acl.resource_type).expect(INDEXED).remove(&subject, &entry);
        self.by_subject.remove_mut(&(subject, id));
        self.text_bytes -= acl.text_bytes();
        self.version += 1;
        true
    }
}

impl Resources {
    fn names_mut(&mut self, pattern: PatternType) -> &mut ByName {
        match pattern {
            PatternType::Literal => &mut self.literal,
            PatternType::Prefixed => &mut self.prefixed,
        }
    }

    fn insert(&mut self, subject: Subject, entry: &Entry) {
        let (_, acl) = entry.as_ref();
        let name = acl.name.as_str();
        let names = self.names_mut(acl.pattern);
        if !names.contains_key(name) {
            names.insert_mut(name.into(), Entries::default());
        }
        let entries = names.get_mut(name).expect("it is there by now");
        match entries.get_mut(&subject) {
            Some(list) => list.push(entry.clone()),
            None => entries.insert_mut(subject, vec![entry.clone()]),
        }

        if acl.pattern == PatternType::Prefixed {
            *self.prefix_lengths.entry(name.len()).or_default() += 1;
        }
    }

    fn remove(&mut self, subject: &Subject, entry: &Entry) {
        let (id, acl) = entry.as_ref();
        let name = acl.name.as_str();
        let names = self.names_mut(acl.pattern);
        let entries = names.get_mut(name).expect(INDEXED);
        let list = entries.get_mut(subject).expect(INDEXED);
        list.retain(|other| {
            let (other_id, _) = other.as_ref();
            other_id != id
        });
        if list.is_empty() {
            entries.remove_mut(subject);
        }
        if entries.is_empty() {
            names.remove_mut(name);
        }

        if acl.pattern == PatternType::Prefixed {
            count_down(&mut self.prefix_lengths, name.len());
        }
    }
}

/// Lowers a key's count by one, and removes the key when its count reaches zero.
fn count_down<K: Ord>(counts: &mut BTreeMap<K, usize>, key: K) {
    let count = counts.get_mut(&key).expect(INDEXED);
    *count -= 1;
    if *count == 0 {
        counts.remove(&key);
    }
}
