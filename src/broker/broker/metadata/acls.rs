//! The ACLs of the image, found by resource and by principal.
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

/// Most ACLs: one response can list them all.
pub const ACLS_MAX: usize = 500_000;
/// Most bytes of their texts, for the same reason.
pub const ACLS_TEXT_BYTES_MAX: usize = 64 << 20;

/// Whom an ACL is for; `None` is the wildcard.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct Subject {
    principal: Option<Arc<str>>,
    host: Option<Host>,
}

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
enum Host {
    Address(IpAddr),
    Network(Network),
    /// Kafka stores any text. A name matches no client.
    Other(Box<str>),
}

impl Subject {
    fn new(principal: &str, host: &str) -> Subject {
        // Java writes a link-local address with its zone.
        let zoned = host.split_once('%').filter(|(_, zone)| !zone.contains('/'));
        let address = zoned.map_or(host, |(address, _)| address);
        Subject {
            principal: (principal != EVERYONE).then(|| principal.into()),
            host: (host != WILDCARD).then(|| match address.parse::<IpAddr>() {
                Ok(address) => Host::Address(address.to_canonical()),
                Err(_) => {
                    Network::parse(host).map_or_else(|| Host::Other(host.into()), Host::Network)
                }
            }),
        }
    }
}

/// An ACL with its id.
pub type Entry = Arc<(AclId, Acl)>;

/// The ACLs of one name or prefix. Neither it nor a list in it is ever empty.
pub type Entries = RedBlackTreeMapSync<Subject, Vec<Entry>>;

type ByName = HashTrieMapSync<Box<str>, Entries>;

/// The ACLs of one type of resource.
#[derive(Clone, Default, Debug)]
struct Resources {
    literal: ByName,
    prefixed: ByName,
    /// How many ACLs have a prefix of each length: only those beginnings of a name are looked up.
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
    /// How many ACLs have a network of each length; `None` where networks match no client.
    network_lengths: Option<BTreeMap<u8, usize>>,
    allows_networks: bool,
}

impl Acls {
    /// None yet. Hosts in CIDR notation will match clients, as in Kafka 4.4; by default they don't,
    /// as in Kafka 4.3.
    pub fn with_networks() -> Acls {
        Acls { network_lengths: Some(BTreeMap::new()), ..Acls::default() }
    }

    /// Whether an ACL that matches a client has an effect. Until the cluster's `metadata.version`
    /// has networks, only some of its brokers may know them. So they deny, and allow nothing.
    pub fn counts(&self, acl: &Acl) -> bool {
        self.allows_networks || acl.permission == Permission::Deny || !acl.host.contains('/')
    }

    pub(super) fn allow_networks(&mut self, allows: bool) {
        self.allows_networks = allows;
        self.version += 1;
    }

    /// The subjects that a client is one of.
    pub fn subjects_of(
        &self,
        principal: &Arc<str>,
        address: IpAddr,
    ) -> impl Iterator<Item = Subject> + Clone {
        let address = address.to_canonical();
        let lengths = self.network_lengths.iter().flat_map(BTreeMap::keys);
        let networks = lengths.filter_map(move |it| Network::around(address, *it));
        let hosts = std::iter::once(Host::Address(address)).chain(networks.map(Host::Network));
        [Some(principal), None].into_iter().flat_map(move |principal| {
            let hosts = hosts.clone().map(Some).chain([None]);
            hosts.map(move |host| Subject { principal: principal.cloned(), host })
        })
    }

    /// How many there are.
    pub fn count(&self) -> usize {
        self.by_id.size()
    }

    /// Bytes of all their names, principals and hosts.
    pub fn text_bytes(&self) -> usize {
        self.text_bytes
    }

    /// Grows with every change.
    pub fn version(&self) -> u64 {
        self.version
    }

    pub(super) fn set_version(&mut self, version: u64) {
        self.version = version;
    }

    /// Whether an equal one is there.
    pub fn contains(&self, acl: &Acl) -> bool {
        let subject = Subject::new(&acl.principal, &acl.host);
        let lists = self.covering(acl.resource_type, &acl.name).filter_map(|it| it.get(&subject));
        lists.flatten().any(|entry| entry.1 == *acl)
    }

    /// Those of a resource's name, of its beginnings, and of the wildcard.
    pub fn covering(&self, kind: ResourceType, name: &str) -> impl Iterator<Item = &Entries> {
        self.by_resource.get(&kind).into_iter().flat_map(move |resources| {
            let own = resources.literal.get(name).filter(|_| name != WILDCARD);
            let lengths = resources.prefix_lengths.range(..=name.len());
            let prefixes = lengths.filter_map(|(end, _)| resources.prefixed.get(name.get(..*end)?));
            own.into_iter().chain(prefixes).chain(resources.literal.get(WILDCARD))
        })
    }

    /// All of them, in no particular order.
    pub fn all(&self) -> impl Iterator<Item = &Entry> {
        self.by_id.values()
    }

    /// Those of one subject.
    pub fn of_subject<'a>(
        &'a self,
        subject: &Subject,
    ) -> impl Iterator<Item = &'a Entry> + use<'a> {
        let all_ids = (subject.clone(), [0; 16])..=(subject.clone(), [u8::MAX; 16]);
        self.by_subject.range(all_ids).map(|(_, entry)| entry)
    }

    /// All that a filter matches, among as few others as the indexes allow.
    pub fn candidates<'a>(
        &'a self,
        filter: &'a AclFilter,
    ) -> Box<dyn Iterator<Item = &'a Entry> + 'a> {
        // The wildcards sort first, so the subjects that can match follow this one without a gap.
        let host = filter.principal.as_ref().and(filter.host.as_deref());
        let first =
            Subject::new(filter.principal.as_deref().unwrap_or(EVERYONE), host.unwrap_or(WILDCARD));
        let goes_on = move |first: &Subject, next: &Subject| {
            (filter.principal.is_none() || next.principal == first.principal)
                && (host.is_none() || next.host == first.host)
        };
        let Some(name) = &filter.name else {
            let rest = self.by_subject.range((first.clone(), [0; 16])..);
            return Box::new(
                rest.map_while(move |(key, it)| goes_on(&first, &key.0).then_some(it)),
            );
        };
        let resources = self.by_resource.keys().flat_map(|kind| self.covering(*kind, name));
        Box::new(resources.flat_map(move |entries| {
            let (first, rest) = (first.clone(), entries.range(first.clone()..));
            rest.map_while(move |(subject, it)| goes_on(&first, subject).then_some(it)).flatten()
        }))
    }

    /// Adds one; `false`, and nothing changes, if its id is taken.
    #[must_use]
    pub fn insert(&mut self, id: AclId, acl: &Acl) -> bool {
        if self.by_id.contains_key(&id) {
            return false;
        }
        let entry = Arc::new((id, acl.clone()));
        let subject = Subject::new(&acl.principal, &acl.host);
        if let (Some(lengths), Some(Host::Network(it))) = (&mut self.network_lengths, &subject.host)
        {
            *lengths.entry(it.length).or_default() += 1;
        }
        self.by_id.insert_mut(id, entry.clone());
        self.by_subject.insert_mut((subject.clone(), id), entry.clone());
        self.by_resource.entry(acl.resource_type).or_default().insert(subject, &entry);
        self.text_bytes += acl.text_bytes();
        self.version += 1;
        true
    }

    /// Removes one; `false` if there is none with that id.
    #[must_use]
    pub fn remove(&mut self, id: AclId) -> bool {
        let Some(entry) = self.by_id.get(&id).cloned() else { return false };
        let acl = &entry.1;
        let subject = Subject::new(&acl.principal, &acl.host);
        if let (Some(lengths), Some(Host::Network(it))) = (&mut self.network_lengths, &subject.host)
        {
            count_down(lengths, it.length);
        }
        self.by_id.remove_mut(&id);
        self.by_resource.get_mut(&acl.resource_type).expect(INDEXED).remove(&subject, &entry);
        self.by_subject.remove_mut(&(subject, id));
        self.text_bytes -= acl.text_bytes();
        self.version += 1;
        true
    }
}

const INDEXED: &str = "every ACL is in every index";

impl Resources {
    fn names(&mut self, pattern: PatternType) -> &mut ByName {
        match pattern {
            PatternType::Literal => &mut self.literal,
            PatternType::Prefixed => &mut self.prefixed,
        }
    }

    fn insert(&mut self, subject: Subject, entry: &Entry) {
        let name = entry.1.name.as_str();
        let pattern = entry.1.pattern;
        let names = self.names(pattern);
        if !names.contains_key(name) {
            names.insert_mut(name.into(), Entries::default());
        }
        let entries = names.get_mut(name).expect("it is there by now");
        match entries.get_mut(&subject) {
            Some(list) => list.push(entry.clone()),
            None => entries.insert_mut(subject, vec![entry.clone()]),
        }
        if pattern == PatternType::Prefixed {
            *self.prefix_lengths.entry(name.len()).or_default() += 1;
        }
    }

    fn remove(&mut self, subject: &Subject, entry: &Entry) {
        let name = entry.1.name.as_str();
        let pattern = entry.1.pattern;
        let names = self.names(pattern);
        let entries = names.get_mut(name).expect(INDEXED);
        let list = entries.get_mut(subject).expect(INDEXED);
        list.retain(|other| other.0 != entry.0);
        if list.is_empty() {
            entries.remove_mut(subject);
        }
        if entries.is_empty() {
            names.remove_mut(name);
        }
        if pattern == PatternType::Prefixed {
            count_down(&mut self.prefix_lengths, name.len());
        }
    }
}

fn count_down<K: Ord>(counts: &mut BTreeMap<K, usize>, key: K) {
    let count = counts.get_mut(&key).expect(INDEXED);
    *count -= 1;
    if *count == 0 {
        counts.remove(&key);
    }
}
