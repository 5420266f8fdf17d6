//! All ACLs, indexed by principal and pattern.
//!
//! A lookup reads only the ACLs of the caller, its groups and `User:*` whose pattern matches the resource. So its time does not
//! depend on the number of the other ACLs. The maps are persistent: a copy takes constant time and shares its content.

use std::ops::Bound;
use std::sync::Arc;

use rpds::{RedBlackTreeMapSync, RedBlackTreeSetSync};

use super::{ANY_NAME, Acl, AclFilter, PatternType, Permission, Resource, ResourceType};
use crate::principal::{Caller, EVERYONE};

type NameMap<V> = RedBlackTreeMapSync<Arc<str>, V>;
type AclSet = RedBlackTreeSetSync<Acl>;

/// A set of ACLs. Copies are cheap.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Acls {
    /// One index for each resource type, in the order of their codes.
    types: [TypeIndex; ResourceType::ALL.len()],
    len: usize,
}

/// The ACLs of one resource type.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct TypeIndex {
    /// The ACLs of users, and those of groups, each by [`AclPrincipal::key`](super::AclPrincipal::key).
    by_principal: [NameMap<Patterns<AclSet>>; 2],
    /// The number of ACLs of all principals for each pattern.
    counts: Patterns<usize>,
    /// The DENY ACLs of all groups, which apply to callers with unknown groups.
    denied_to_groups: Patterns<AclSet>,
}

/// Values by the pattern of their resources.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct Patterns<V> {
    literal: NameMap<V>,
    prefixed: NameMap<V>,
}

/// Changes the value of a key, beginning with the default. `change` returns whether the map keeps the value.
fn update<V: Clone + Default>(
    map: &mut NameMap<V>,
    key: &str,
    change: impl FnOnce(&mut V) -> bool,
) {
    let mut value = map.get(key).cloned().unwrap_or_default();
    if change(&mut value) {
        map.insert_mut(key.into(), value);
    } else {
        map.remove_mut(key);
    }
}

impl Acls {
    /// Adds a checked ACL. Returns whether it is new.
    pub fn add(&mut self, acl: &Acl) -> bool {
        if self.contains(acl) {
            return false;
        }
        let index = &mut self.types[position(acl.resource_type)];
        update(index.counts.of_type(acl.pattern_type), &acl.name, |count| {
            *count += 1;
            true
        });
        update(
            &mut index.by_principal[side(acl)],
            acl.principal.key(),
            |patterns| {
                patterns.insert(acl);
                true
            },
        );
        self.len += 1;
        if denies_group(acl) {
            index.denied_to_groups.insert(acl);
        }
        true
    }

    /// Removes an ACL. Returns whether it existed.
    pub fn remove(&mut self, acl: &Acl) -> bool {
        if !self.contains(acl) {
            return false;
        }
        let index = &mut self.types[position(acl.resource_type)];
        update(index.counts.of_type(acl.pattern_type), &acl.name, |count| {
            *count -= 1;
            *count > 0
        });
        update(
            &mut index.by_principal[side(acl)],
            acl.principal.key(),
            |patterns| {
                patterns.remove(acl);
                !patterns.is_empty()
            },
        );
        self.len -= 1;
        if denies_group(acl) {
            index.denied_to_groups.remove(acl);
        }
        true
    }

    /// Whether the set contains this ACL.
    #[must_use]
    pub fn contains(&self, acl: &Acl) -> bool {
        let principals = &self.types[position(acl.resource_type)].by_principal;
        let patterns = principals[side(acl)].get(acl.principal.key());
        patterns
            .and_then(|patterns| match acl.pattern_type {
                PatternType::Literal => patterns.literal.get(&acl.name),
                PatternType::Prefixed => patterns.prefixed.get(&acl.name),
            })
            .is_some_and(|acls| acls.contains(acl))
    }

    /// Number of ACLs.
    #[must_use]
    pub fn len(&self) -> usize {
        self.len
    }

    /// Whether there is no ACL.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// Whether any ACL denies an operation to a group.
    #[must_use]
    pub fn denies_groups(&self) -> bool {
        self.types.iter().any(|it| !it.denied_to_groups.is_empty())
    }

    /// All ACLs, always in the same order.
    pub fn iter(&self) -> impl Iterator<Item = &Acl> {
        let principals = self
            .types
            .iter()
            .flat_map(|index| &index.by_principal)
            .flat_map(NameMap::values);
        principals.flat_map(Patterns::all).flatten()
    }

    /// The ACLs whose principal is a group. Reads no other ACLs.
    #[doc(hidden)]
    pub fn for_groups(&self) -> impl Iterator<Item = &Acl> {
        let groups = self.types.iter().flat_map(|index| {
            let [_, groups] = &index.by_principal;
            groups.values()
        });
        groups.flat_map(Patterns::all).flatten()
    }

    /// The ACLs that a filter selects. Reads all ACLs.
    pub fn select<'a>(&'a self, filter: &'a AclFilter) -> impl Iterator<Item = &'a Acl> {
        self.iter().filter(|acl| filter.selects(acl))
    }

    /// The ACLs for this caller, its groups or `User:*` that match the resource. For unknown groups, these include the DENY ACLs of
    /// all groups.
    pub(crate) fn matching<'a, 'b>(
        &'a self,
        caller: &'b Caller,
        on: Resource<'b>,
    ) -> impl Iterator<Item = &'a Acl> + use<'a, 'b> {
        let patterns = self.patterns_for(caller, on.resource_type);
        patterns
            .flat_map(move |patterns| patterns.matching(on.name))
            .flatten()
    }

    /// The ACLs for this caller, its groups or `User:*` on resources of this type.
    pub(crate) fn of_type<'a, 'b>(
        &'a self,
        caller: &'b Caller,
        resource_type: ResourceType,
    ) -> impl Iterator<Item = &'a Acl> + use<'a, 'b> {
        self.patterns_for(caller, resource_type)
            .flat_map(Patterns::all)
            .flatten()
    }

    /// Whether an ACL of any principal matches the resource.
    pub(crate) fn any_matches(&self, on: Resource<'_>) -> bool {
        let counts = &self.types[position(on.resource_type)].counts;
        counts.matching(on.name).next().is_some()
    }

    fn patterns_for<'a, 'b>(
        &'a self,
        caller: &'b Caller,
        resource_type: ResourceType,
    ) -> impl Iterator<Item = &'a Patterns<AclSet>> + use<'a, 'b> {
        let index = &self.types[position(resource_type)];
        let [users, groups] = &index.by_principal;
        let principal = caller.principal();
        let own = principal.user_name().and_then(|name| users.get(name));
        let everyone = principal.user_name().and_then(|_| users.get(EVERYONE));
        let of_groups = caller
            .profile()
            .groups()
            .iter()
            .filter_map(move |name| groups.get(name.as_str()));
        let is_unknown = caller.profile().has_unknown_groups();
        let of_unknown = is_unknown.then_some(&index.denied_to_groups);
        own.into_iter()
            .chain(everyone)
            .chain(of_groups)
            .chain(of_unknown)
    }
}

/// Index of an ACL's map in [`TypeIndex::by_principal`].
fn side(acl: &Acl) -> usize {
    usize::from(acl.has_group())
}

fn denies_group(acl: &Acl) -> bool {
    acl.has_group() && acl.permission == Permission::Deny
}

/// Index of a resource type in [`Acls::types`].
fn position(resource_type: ResourceType) -> usize {
    resource_type as usize - ResourceType::Topic as usize
}

impl Patterns<AclSet> {
    fn insert(&mut self, acl: &Acl) {
        update(self.of_type(acl.pattern_type), &acl.name, |acls| {
            acls.insert_mut(acl.clone());
            true
        });
    }

    fn remove(&mut self, acl: &Acl) {
        update(self.of_type(acl.pattern_type), &acl.name, |acls| {
            acls.remove_mut(acl);
            !acls.is_empty()
        });
    }
}

impl<V> Patterns<V> {
    fn of_type(&mut self, pattern_type: PatternType) -> &mut NameMap<V> {
        match pattern_type {
            PatternType::Literal => &mut self.literal,
            PatternType::Prefixed => &mut self.prefixed,
        }
    }

    fn is_empty(&self) -> bool {
        self.literal.is_empty() && self.prefixed.is_empty()
    }

    fn all(&self) -> impl Iterator<Item = &V> {
        self.literal.values().chain(self.prefixed.values())
    }

    /// The values of all patterns that match `name`.
    fn matching<'a, 'b>(&'a self, name: &'b str) -> impl Iterator<Item = &'a V> + use<'a, 'b, V> {
        let any = (name != ANY_NAME)
            .then(|| self.literal.get(ANY_NAME))
            .flatten();
        let equal = self.literal.get(name);
        equal
            .into_iter()
            .chain(any)
            .chain(prefixes(&self.prefixed, name))
    }
}

/// The values of all keys that `name` begins with, longest key first.
///
/// Let `k` be the greatest key that is not greater than `name`. Each key that is a prefix of `name` is also a prefix of
/// `k`, so the search continues with the common part of both.
fn prefixes<'a, 'b, V>(
    map: &'a NameMap<V>,
    name: &'b str,
) -> impl Iterator<Item = &'a V> + use<'a, 'b, V> {
    let mut rest = name;
    std::iter::from_fn(move || {
        while !rest.is_empty() && !map.is_empty() {
            let upper = (Bound::Unbounded, Bound::Included(rest));
            let (key, value) = map.range::<str, _>(upper).next_back()?;
            if rest.starts_with(&**key) {
                rest = &rest[..rest.floor_char_boundary(key.len() - 1)];
                return Some(value);
            }
            rest = &rest[..common_len(key, rest)];
        }
        None
    })
}

/// Length of the longest common prefix.
fn common_len(a: &str, b: &str) -> usize {
    let equal = a.bytes().zip(b.bytes()).take_while(|(a, b)| a == b).count();
    b.floor_char_boundary(equal)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn prefixes_are_found_among_their_neighbours() {
        let keys = [
            "a", "ab", "aba", "abc", "abcd", "abcde", "abd", "b", "ж", "жз", "жи",
        ];
        let map: NameMap<&str> = keys.iter().map(|&key| (key.into(), key)).collect();
        let found = |name| prefixes(&map, name).copied().collect::<Vec<_>>();
        assert_eq!(found("abce"), ["abc", "ab", "a"]);
        assert_eq!(found("abcd"), ["abcd", "abc", "ab", "a"]);
        assert_eq!(found("a"), ["a"]);
        assert_eq!(found("c"), [""; 0]);
        assert_eq!(found(""), [""; 0]);
        assert_eq!(found("жий"), ["жи", "ж"]);
        // и and й begin with the same byte.
        assert_eq!(found("жй"), ["ж"]);
    }

    #[test]
    fn removed_acls_leave_nothing_behind() {
        let acl = |name: &str, principal: &str| Acl {
            resource_type: ResourceType::Topic,
            pattern_type: PatternType::Literal,
            name: name.into(),
            principal: principal.parse().unwrap(),
            host: super::super::AclHost::Any,
            operation: super::super::Operation::Read,
            permission: Permission::Allow,
        };
        let all = [acl("a", "User:x"), acl("a", "User:y"), acl("b", "User:x")];
        let mut acls = Acls::default();
        for acl in &all {
            assert!(acls.add(acl));
            assert!(!acls.add(acl));
        }
        assert_eq!((acls.len(), acls.iter().count()), (3, 3));
        let before = acls.clone();
        for acl in &all {
            assert!(acls.remove(acl));
            assert!(!acls.remove(acl));
        }
        assert_eq!(acls, Acls::default());
        assert_eq!(before.len(), 3);
    }
}
