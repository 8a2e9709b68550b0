//! The topics of an image, in persistent maps. A copy shares everything that later changes leave
//! alone, and a list of the changes tells how two copies differ. The cost of copying and of
//! comparing therefore does not grow with the number of topics.

use std::collections::HashSet;
use std::sync::Arc;

use rpds::{HashTrieMapSync, ListSync, RedBlackTreeMapSync, RedBlackTreeSetSync};

use crate::broker::metadata::image::Topic;
use crate::format::names::TopicName;
use crate::sorting::DynSort;
use crate::units::TopicId;

/// The list of changes is emptied when its length exceeds both this number and the number of
/// topics. The next comparison then has to look at all topics.
const CHANGES_KEPT_MIN: usize = 1024;

/// Topics by id and by name.
#[derive(Clone, Default, Debug)]
pub(super) struct Topics {
    by_id: HashTrieMapSync<TopicId, Arc<Topic>>,
    by_name: RedBlackTreeMapSync<Box<str>, TopicId>,
    /// The topics that have a [`collision_key`].
    by_collision_key: RedBlackTreeSetSync<(String, TopicId)>,
    /// The topic of each change, newest first. A copy's list is the tail of all later lists.
    changes: ListSync<TopicId>,
}

/// The topics in which two images differ. Each list is sorted by name.
#[derive(Default)]
pub struct TopicChanges<'a> {
    /// The topics that are new or in another state, as the newer image has them.
    pub changed: Vec<&'a Arc<Topic>>,
    /// The topics that only the older image has.
    pub deleted: Vec<&'a Arc<Topic>>,
}

impl Topics {
    pub fn by_id(&self, id: TopicId) -> Option<&Arc<Topic>> {
        self.by_id.get(&id)
    }

    pub fn by_name(&self, name: &str) -> Option<&Arc<Topic>> {
        self.by_name.get(name).map(|id| &self.by_id[id])
    }

    pub fn sorted_by_name(&self) -> impl Iterator<Item = &Arc<Topic>> {
        self.by_name.values().map(|id| &self.by_id[id])
    }

    pub fn unsorted(&self) -> impl Iterator<Item = &Arc<Topic>> {
        self.by_id.values()
    }

    /// Finds a topic whose name is this one if `.` and `_` count as the same.
    pub fn colliding(&self, name: &TopicName) -> Option<&Arc<Topic>> {
        let Some(key) = collision_key(name) else { return self.by_name(name.as_str()) };
        let lowest_entry = (key.clone(), TopicId([0; 16]));
        let (next_key, id) = self.by_collision_key.range(lowest_entry..).next()?;
        (*next_key == key).then(|| &self.by_id[id])
    }

    /// Adds a topic whose name and id are both new.
    pub fn insert(&mut self, topic: Topic) {
        self.note_change(topic.id);
        self.by_name.insert_mut(topic.name.as_str().into(), topic.id);
        if let Some(key) = collision_key(&topic.name) {
            self.by_collision_key.insert_mut((key, topic.id));
        }
        self.by_id.insert_mut(topic.id, Arc::new(topic));
    }

    /// Returns a topic for a change that keeps its name and id.
    pub fn get_mut(&mut self, id: TopicId) -> Option<&mut Arc<Topic>> {
        self.note_change(id);
        self.by_id.get_mut(&id)
    }

    pub fn remove(&mut self, id: TopicId) -> Option<Arc<Topic>> {
        let topic = self.by_id(id)?.clone();
        self.note_change(id);
        self.by_id.remove_mut(&id);
        self.by_name.remove_mut(topic.name.as_str());
        if let Some(key) = collision_key(&topic.name) {
            self.by_collision_key.remove_mut(&(key, id));
        }
        Some(topic)
    }

    /// Compares these topics with any others. That is quick if `self` was derived from `older`.
    pub fn changes_since<'a>(&'a self, older: &'a Topics) -> TopicChanges<'a> {
        let candidate_ids = match self.ids_changed_since(older) {
            Some(ids) => ids,
            None => self.by_id.keys().chain(older.by_id.keys()).copied().collect(),
        };
        let mut changes = TopicChanges::default();
        for id in candidate_ids {
            match (older.by_id(id), self.by_id(id)) {
                (Some(old), Some(new)) if Arc::ptr_eq(old, new) => {}
                (_, Some(new)) => changes.changed.push(new),
                (Some(old), None) => changes.deleted.push(old),
                (None, None) => {}
            }
        }
        for topics in [&mut changes.changed, &mut changes.deleted] {
            topics.dyn_sort_by(|left, right| left.name.as_str().cmp(right.name.as_str()));
        }
        changes
    }

    /// The ids of the topics that have changed since `older`. Returns `None` unless the older list
    /// of changes is the tail of this one.
    fn ids_changed_since(&self, older: &Topics) -> Option<HashSet<TopicId>> {
        let new_count = self.changes.len().checked_sub(older.changes.len())?;
        let mut changes = self.changes.iter();
        let ids = changes.by_ref().take(new_count).copied().collect();

        // The lists are persistent, so a shared tail begins with the very same entry in memory.
        let tail_start = changes.next()?;
        let is_shared_tail = std::ptr::eq(tail_start, older.changes.first()?);
        is_shared_tail.then_some(ids)
    }

    fn note_change(&mut self, id: TopicId) {
        if CHANGES_KEPT_MIN.max(self.by_id.size()) < self.changes.len() {
            self.changes = ListSync::default();
        }
        self.changes.push_front_mut(id);
    }
}

/// Names that collide have the same key. A name without `.` and `_` collides with no other.
fn collision_key(name: &TopicName) -> Option<String> {
    let name = name.as_str();
    name.contains(['.', '_']).then(|| name.replace('.', "_"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn id(number: u128) -> TopicId {
        TopicId(number.to_be_bytes())
    }

    fn name(text: &str) -> TopicName {
        TopicName::new(text).expect("a legal name")
    }

    fn insert(topics: &mut Topics, number: u128) {
        let name = name(&format!("t.{number}"));
        let overrides = Default::default();
        topics.insert(Topic { name, id: id(number), registrations: Vec::new(), overrides });
    }

    fn configure(topics: &mut Topics, number: u128) {
        let topic = Arc::make_mut(topics.get_mut(id(number)).expect("it was inserted"));
        topic.overrides.insert("retention.ms".to_owned(), "1".to_owned());
    }

    fn many(count: u128) -> Topics {
        let mut topics = Topics::default();
        for number in 0..count {
            insert(&mut topics, number);
        }
        topics
    }

    fn check(newer: &Topics, older: &Topics, changed: &[&str], deleted: &[&str]) {
        let changes = newer.changes_since(older);
        let changed_names: Vec<_> = changes.changed.iter().map(|new| new.name.as_str()).collect();
        let deleted_names: Vec<_> = changes.deleted.iter().map(|old| old.name.as_str()).collect();
        assert_eq!(changed_names, changed);
        assert_eq!(deleted_names, deleted);
    }

    #[test]
    fn a_comparison_looks_only_at_the_topics_that_changed() {
        let older = many(500);
        let mut newer = older.clone();
        insert(&mut newer, 900);
        configure(&mut newer, 7);
        newer.remove(id(3));
        assert_eq!(newer.ids_changed_since(&older).map(|ids| ids.len()), Some(3));
        check(&newer, &older, &["t.7", "t.900"], &["t.3"]);
        check(&older, &older, &[], &[]);
    }

    #[test]
    fn topics_that_were_not_made_from_each_other_are_compared_whole() {
        let mut one = many(5);
        let mut other = one.clone();
        configure(&mut one, 1);
        configure(&mut one, 2);
        other.remove(id(4));
        configure(&mut other, 2);
        check(&other, &one, &["t.1", "t.2"], &["t.4"]);
    }

    #[test]
    fn the_list_of_changes_is_bounded_and_no_change_is_lost_with_it() {
        let older = many(5);
        let mut newer = older.clone();
        newer.remove(id(0));
        for _ in 0..2 * CHANGES_KEPT_MIN {
            configure(&mut newer, 1);
            check(&newer, &older, &["t.1"], &["t.0"]);
        }
        assert!(newer.changes.len() <= CHANGES_KEPT_MIN + 1);
    }

    #[test]
    fn a_name_collides_until_its_topic_is_removed() {
        let mut topics = many(20);
        assert_eq!(topics.colliding(&name("t_1")).map(|topic| topic.id), Some(id(1)));
        topics.remove(id(1));
        assert_eq!(topics.colliding(&name("t_1")), None);
    }
}
