//! Changes that raise the group's epoch (subscriptions, topics, regular expressions), and computing the
//! target assignment.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::codec::kind;
use crate::error::GroupError;
use crate::modern::assignor::{MemberSpec, Spec, TopicSpec};
use crate::modern::{Assignor, Expression, Pattern, Refused, StateKey, shared_names};

use super::member::{ClassicData, Member, RequiredStep};
use super::{ConsumerGroup, Ctx, VisibleTopics};

/// The changed fields of a member; `None`: unchanged.
#[derive(Debug, Default)]
pub(super) struct MemberChange {
    pub(super) instance_id: Option<String>,
    pub(super) rack_id: Option<String>,
    pub(super) client_id: String,
    pub(super) client_host: String,
    pub(super) rebalance_timeout_ms: Option<i32>,
    pub(super) topic_names: Option<Vec<String>>,
    /// Empty: the expression is removed.
    pub(super) topic_regex: Option<String>,
    /// Always the present value: see [`Expression::principal`].
    pub(super) principal: Option<Arc<str>>,
    pub(super) assignor: Option<Assignor>,
    /// Always the present value, also if unchanged.
    pub(super) classic: Option<Box<ClassicData>>,
}

impl ConsumerGroup {
    /// Checks a new regular expression, before anything is changed.
    pub(super) fn check_regex(&self, change: &MemberChange) -> Result<(), Refused> {
        let Some(regex) = change.topic_regex.as_deref() else {
            return Ok(());
        };
        let expression = Expression {
            regex: regex.into(),
            principal: change.principal.clone(),
        };
        if regex.is_empty() || self.subscriptions.has_expression(&expression) {
            return Ok(());
        }
        check_regex(regex)
    }

    /// Updates the member. True when its subscription changed.
    pub(super) fn change_member(
        &mut self,
        member_id: &str,
        change: MemberChange,
        ctx: &mut Ctx<'_>,
    ) -> bool {
        let Some(before) = self.members.get(member_id).cloned() else {
            return false;
        };
        let names = change.topic_names.map(|names| self.shared_names(names));
        let member = before.clone();
        let regex = member.topic_regex.map(|known| known.regex);
        let regex = text(change.topic_regex.as_deref(), regex);
        let mut next = Member {
            instance_id: text(change.instance_id.as_deref(), member.instance_id),
            rack_id: text(change.rack_id.as_deref(), member.rack_id),
            client_id: change.client_id.into(),
            client_host: change.client_host.into(),
            rebalance_timeout_ms: change
                .rebalance_timeout_ms
                .unwrap_or(member.rebalance_timeout_ms),
            topic_names: names.unwrap_or(member.topic_names),
            topic_regex: regex
                .filter(|regex| !regex.is_empty())
                .map(|regex| Expression {
                    regex,
                    principal: change.principal,
                }),
            assignor: change.assignor.or(member.assignor),
            classic: change.classic,
            ..member
        };
        if before.classic.is_some() && next.classic.is_none() {
            next.clear_step(RequiredStep::Join);
            next.clear_step(RequiredStep::Sync);
        }
        if same_metadata(&before, &next) {
            return false;
        }
        Self::mark(ctx, kind::CONSUMER_MEMBER, &next.id);
        if let Some(old) = before
            .instance_id
            .as_ref()
            .filter(|old| Some(*old) != next.instance_id.as_ref())
            && self.static_members.get(old) == Some(&before.id)
        {
            self.static_members.remove(old);
        }
        if let Some(instance_id) = &next.instance_id {
            self.static_members
                .insert(instance_id.clone(), next.id.clone());
        }
        let same_names = before.topic_names == next.topic_names;
        let changed = match (&before.topic_regex, &next.topic_regex) {
            (Some(from), Some(to)) if same_names && from.regex == to.regex => {
                self.subscriptions.change_principal(from, to)
            }
            (from, to) => !same_names || from != to,
        };
        if !same_names || before.topic_regex != next.topic_regex {
            self.subscriptions
                .add(&next.topic_names, next.topic_regex.as_ref());
            let unused = self
                .subscriptions
                .remove(&before.topic_names, before.topic_regex.as_ref());
            if let Some(regex) = unused {
                Self::mark(ctx, kind::CONSUMER_REGEX, &regex);
            }
        }
        self.members.insert(next.id.clone(), next);
        changed
    }

    fn shared_names(&self, names: Vec<String>) -> Arc<[Arc<str>]> {
        // Members of a group mostly subscribe to the same topics, so looking at the first few is enough.
        let others = self.members.values().take(3);
        shared_names(names, others.map(|member| &member.topic_names))
    }

    /// Looks at the topics again, if a subscription or the cluster's topics have changed. Raises the
    /// group's epoch if that may change the assignment.
    pub(super) fn refresh(&mut self, subscription_changed: bool, ctx: &mut Ctx<'_>) {
        let version = ctx.topics.version();
        let mut changed = subscription_changed;
        if changed || self.checked_version != Some(version) {
            self.checked_version = Some(version);
            let hash = self.subscriptions.metadata_hash(ctx.topics);
            changed |= hash != self.target.metadata_hash;
            self.target.metadata_hash = hash;
        }
        if changed {
            self.bump(ctx);
        }
    }

    /// Matches the principal's regular expressions that are new, or whose result is old. Those of other principals
    /// wait for heartbeats of their members. True when the matched topics changed.
    pub(super) fn match_expressions(
        &mut self,
        visible: Option<VisibleTopics<'_>>,
        ctx: &mut Ctx<'_>,
    ) -> bool {
        let (version, time) = (ctx.topics.version(), ctx.time);
        let principal = visible.map(|visible| visible.principal);
        let due: Vec<Expression> = self
            .subscriptions
            .expressions()
            .filter(|expression| expression.principal.as_deref() == principal)
            .filter(|expression| {
                let Some(known) = self.subscriptions.resolved.get(*expression) else {
                    return true;
                };
                let Some(matched_ms) = known.matched_ms else {
                    return true;
                };
                let age_ms = time.monotonic_ms.saturating_sub(matched_ms);
                let may_differ = known.version != version;
                (may_differ && age_ms >= ctx.config.limits.regex_refresh_min_interval_ms)
                    || age_ms >= ctx.config.regex_refresh_interval_ms
            })
            .cloned()
            .collect();
        let mut changed = false;
        let is_visible = |topic: &str| visible.is_none_or(|visible| (visible.contains)(topic));
        for expression in due {
            // A stored expression that cannot be read any more matches nothing.
            let Ok(pattern) = Pattern::compile(&expression.regex) else {
                continue;
            };
            let resolved = pattern.resolve(ctx.topics, is_visible, time);
            let known = self.subscriptions.resolved.get(&expression);
            if known.is_none_or(|known| !known.same_topics(&resolved)) {
                changed = true;
                Self::mark(ctx, kind::CONSUMER_REGEX, &expression.regex);
            }
            self.subscriptions.resolved.insert(expression, resolved);
        }
        changed
    }

    /// The assignor that most members prefer; the first of the server's when none does.
    pub(super) fn assignor(&self, configured: &[Assignor]) -> Assignor {
        let default = configured.first().copied().unwrap_or(Assignor::Uniform);
        let mut votes: Vec<(Assignor, usize)> = Vec::new();
        let wishes = self.members.values().filter_map(|member| member.assignor);
        for wish in wishes.filter(|wish| configured.contains(wish)) {
            match votes.iter_mut().find(|(assignor, _)| *assignor == wish) {
                Some((_, count)) => *count += 1,
                None => votes.push((wish, 1)),
            }
        }
        let best = votes.iter().map(|&(_, count)| count).max();
        // If several assignors have the same number of votes, take the one that the server's setting names first.
        let ordered = configured.iter().copied();
        let mut chosen = ordered.filter(|assignor| {
            votes
                .iter()
                .any(|&(wish, count)| wish == *assignor && Some(count) == best)
        });
        chosen.next().unwrap_or(default)
    }

    /// Computes the target assignment for the present epoch, unless the last one is recent and `can_wait`.
    pub(super) fn retarget(&mut self, can_wait: bool, ctx: &mut Ctx<'_>) {
        if !self.target.is_behind() || self.members.is_empty() {
            return;
        }
        let interval_ms = i64::from(self.settings.assignment_interval_ms.max(0));
        if can_wait
            && self.target.is_younger_than(interval_ms, ctx.time)
            && self.target.assignment_epoch > 0
        {
            return;
        }
        let assigned = {
            let spec = self.spec(ctx);
            self.assignor(&ctx.config.assignors).assign(&spec)
        };
        for member_id in self.target.install(assigned, ctx.time) {
            Self::mark(ctx, kind::CONSUMER_TARGET_MEMBER, &member_id);
        }
        ctx.pending.mark(StateKey::of_group(kind::CONSUMER_TARGET));
    }

    /// The group as assignors see it.
    fn spec(&self, ctx: &Ctx<'_>) -> Spec<'_> {
        let mut topics: BTreeMap<&str, TopicSpec> = BTreeMap::new();
        type Wish<'a> = (&'a [Arc<str>], Option<&'a Expression>);
        let mut wishes: BTreeMap<Wish<'_>, Vec<&str>> = BTreeMap::new();
        for member in self.members.values() {
            wishes
                .entry((&member.topic_names, member.topic_regex.as_ref()))
                .or_insert_with(|| self.topics_of(member));
        }
        for name in wishes.values().flatten() {
            if let Some(found) = ctx.topics.topic(name) {
                let spec = TopicSpec {
                    id: found.id,
                    partitions: found.partitions,
                };
                topics.insert(name, spec);
            }
        }
        let mut ordered: Vec<TopicSpec> = topics.values().copied().collect();
        ordered.sort_unstable_by_key(|topic| topic.id);
        let index_of = |name: &&str| {
            let id = topics.get(name)?.id;
            ordered.binary_search_by_key(&id, |topic| topic.id).ok()
        };
        let mut indexed: BTreeMap<Wish<'_>, Arc<[usize]>> = BTreeMap::new();
        for (wish, names) in &wishes {
            let mut indexes: Vec<usize> = names.iter().filter_map(index_of).collect();
            indexes.sort_unstable();
            indexes.dedup();
            indexed.insert(*wish, indexes.into());
        }
        let members = self.members.values().map(|member| {
            let wish: Wish<'_> = (&member.topic_names, member.topic_regex.as_ref());
            MemberSpec {
                id: &member.id,
                instance_id: member.instance_id.as_deref(),
                topics: indexed.get(&wish).cloned().unwrap_or_default(),
                current: self.target.of(&member.id),
            }
        });
        Spec {
            members: members.collect(),
            topics: ordered,
        }
    }

    fn topics_of<'a>(&'a self, member: &'a Member) -> Vec<&'a str> {
        let matched = member
            .topic_regex
            .as_ref()
            .and_then(|known| self.subscriptions.resolved.get(known));
        let names = member.topic_names.iter().map(|name| &**name);
        names
            .chain(matched.into_iter().flat_map(|resolved| resolved.topics()))
            .collect()
    }
}

/// Checks a regular expression. It may be empty.
pub(crate) fn check_regex(regex: &str) -> Result<(), Refused> {
    Pattern::compile(regex).map(drop).map_err(|reason| {
        let message =
            format!("SubscribedTopicRegex `{regex}` is not a valid regular expression: {reason}.");
        Refused::new(GroupError::InvalidRegularExpression, message)
    })
}

/// The new text, or the previous one if there is no new one or it is equal.
fn text(new: Option<&str>, before: Option<Arc<str>>) -> Option<Arc<str>> {
    match (new, before) {
        (None, before) => before,
        (Some(new), Some(before)) if *before == *new => Some(before),
        (Some(new), _) => Some(new.into()),
    }
}

/// Whether the records of both would be the same.
fn same_metadata(a: &Member, b: &Member) -> bool {
    a.instance_id == b.instance_id
        && a.rack_id == b.rack_id
        && a.client_id == b.client_id
        && a.client_host == b.client_host
        && a.rebalance_timeout_ms == b.rebalance_timeout_ms
        && a.topic_names == b.topic_names
        && a.topic_regex == b.topic_regex
        && a.assignor == b.assignor
        && a.classic == b.classic
}
