//! Warnings about quotas that do not do what their author probably intended.

use dlog_security::quota::{QuotaEntity, QuotaName};

/// Maximum number of groups that a warning lists. The others are counted.
const MAX_LISTED: usize = 3;

/// Returns a warning if any of these entities is written like a group in an ACL. Quotas match only user names.
pub fn quota_warnings<'a>(entities: impl IntoIterator<Item = &'a QuotaEntity>) -> Vec<String> {
    let mut groups: Vec<&str> = Vec::new();
    for name in entities.into_iter().filter_map(group_name) {
        // Entities are sorted by user, so the entities of one group are adjacent.
        if groups.last() != Some(&name) {
            groups.push(name);
        }
    }
    if groups.is_empty() {
        return Vec::new();
    }
    let listed: Vec<_> = groups.iter().take(MAX_LISTED).copied().collect();
    let mut names = listed.join(", ");
    if groups.len() > MAX_LISTED {
        names = format!("{names} and {} more", groups.len() - MAX_LISTED);
    }
    vec![format!(
        "Quotas for {names} have no effect, because groups cannot have quotas. Remove them, and set a quota for each member or a \
         default for all users."
    )]
}

fn group_name(entity: &QuotaEntity) -> Option<&str> {
    let Some(QuotaName::Named(name)) = &entity.user else {
        return None;
    };
    let (prefix, _) = name.split_once(':')?;
    prefix.eq_ignore_ascii_case("Group").then_some(name)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn warnings(entities: &[&[(&str, &str)]]) -> Vec<String> {
        let entity = |parts: &&[(&str, &str)]| {
            QuotaEntity::of_parts(parts.iter().map(|(kind, name)| (*kind, Some(*name)))).unwrap()
        };
        quota_warnings(&entities.iter().map(entity).collect::<Vec<_>>())
    }

    #[test]
    fn users_and_client_ids_cause_no_warning() {
        let entities: [&[_]; 4] = [
            &[("user", "billing")],
            &[("user", "Group")],
            &[("user", "Groups:a")],
            &[("client-id", "Group:a")],
        ];
        assert_eq!(warnings(&entities), [""; 0]);
    }

    #[test]
    fn a_group_is_listed_once() {
        let entities: [&[_]; 3] = [
            &[("user", "Group:a")],
            &[("user", "Group:a"), ("client-id", "app")],
            &[("user", "group:b")],
        ];
        let [warning] = warnings(&entities).try_into().unwrap();
        assert!(
            warning.starts_with("Quotas for Group:a, group:b have no effect"),
            "{warning}"
        );
    }

    #[test]
    fn further_groups_are_counted() {
        let parts =
            ["Group:a", "Group:b", "Group:c", "Group:d", "Group:e"].map(|it| [("user", it)]);
        let entities: Vec<&[_]> = parts.iter().map(|it| &it[..]).collect();
        let [warning] = warnings(&entities).try_into().unwrap();
        assert!(
            warning.starts_with("Quotas for Group:a, Group:b, Group:c and 2 more have no effect"),
            "{warning}"
        );
    }
}
