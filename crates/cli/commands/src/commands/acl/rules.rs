//! The options that describe ACLs, and what they stand for: new ACLs, or filters that select existing ones.

use anyhow::{Result, ensure};
use clap::Args;
use dlog_client::ListedAcl;
use dlog_security::acl::{
    Acl, AclFields, AclHost, CLUSTER_NAME, Operation, PatternType, Permission, ResourceType,
};

use super::AclUser;

/// The codes with which a filter selects all values, and all patterns that match a name.
const ANY: i8 = 1;
const MATCH: i8 = 2;

/// Who may do what.
#[derive(Args, Clone, Debug, Default)]
pub(super) struct RuleArgs {
    /// User, or Group:NAME, that may do the operations; * stands for all users, ANONYMOUS for unauthenticated clients.
    /// May be repeated.
    #[arg(long, visible_alias = "allow-principal", value_name = "USER")]
    allow: Vec<AclUser>,
    /// User, or Group:NAME, that may not do the operations, whatever other ACLs allow. May be repeated.
    #[arg(long, visible_alias = "deny-principal", value_name = "USER")]
    deny: Vec<AclUser>,
    /// Only for clients with this IP address, or in a range such as 10.0.0.0/8; may be repeated.
    #[arg(long, aliases = ["allow-host", "deny-host"], value_name = "ADDRESS")]
    host: Vec<AclHost>,
    /// Operations, separated by commas: read, write, create, delete, alter, describe, alter-configs, describe-configs,
    /// idempotent-write or all.
    #[arg(long, value_delimiter = ',', value_name = "OPERATION")]
    operation: Vec<Operation>,
    /// Producer permissions: write to and create the topics, and use the transactional ids.
    #[arg(long)]
    producer: bool,
    /// Consumer permissions: read the topics and join the groups.
    #[arg(long)]
    consumer: bool,
    /// Topic, or '*' for all topics. Like the other resource options, it may be repeated.
    #[arg(long, value_name = "NAME")]
    topic: Vec<String>,
    /// Group.
    #[arg(long, value_name = "NAME")]
    group: Vec<String>,
    /// Transactional id.
    #[arg(long, value_name = "NAME")]
    transactional_id: Vec<String>,
    /// The cluster.
    #[arg(long)]
    cluster: bool,
    /// Treat the resource names as prefixes.
    #[arg(long)]
    prefixed: bool,
}

/// Options that select existing ACLs.
#[derive(Args, Clone, Debug, Default)]
pub(super) struct Selection {
    /// Select the ACLs of this user or Group:NAME; may be repeated.
    #[arg(long, visible_alias = "principal", value_name = "USER", conflicts_with_all = ["allow", "deny"])]
    user: Vec<AclUser>,
    #[command(flatten)]
    rules: RuleArgs,
}

/// A filter of Kafka's protocol.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Filter {
    principal: Option<String>,
    permission: i8,
    host: Option<String>,
    resource_type: i8,
    name: Option<String>,
    pattern_type: i8,
    operation: i8,
}

impl Filter {
    /// Selects all ACLs whose pattern matches a resource.
    pub(super) fn applying_to(kind: ResourceType, name: &str) -> Self {
        Self {
            principal: None,
            permission: ANY,
            host: None,
            resource_type: kind.code(),
            name: Some(name.to_owned()),
            pattern_type: MATCH,
            operation: ANY,
        }
    }

    pub(super) fn fields(&self) -> AclFields<'_> {
        AclFields {
            resource_type: self.resource_type,
            pattern_type: self.pattern_type,
            name: self.name.as_deref(),
            principal: self.principal.as_deref(),
            host: self.host.as_deref(),
            operation: self.operation,
            permission: self.permission,
        }
    }
}

impl RuleArgs {
    fn resources(&self) -> Vec<(ResourceType, &str)> {
        let named = [
            (ResourceType::Topic, &self.topic),
            (ResourceType::Group, &self.group),
            (ResourceType::TransactionalId, &self.transactional_id),
        ];
        let named = named
            .into_iter()
            .flat_map(|(kind, names)| names.iter().map(move |name| (kind, name.as_str())));
        let cluster = self
            .cluster
            .then_some((ResourceType::Cluster, CLUSTER_NAME));
        named.chain(cluster).collect()
    }

    /// The operations on resources of a type. DESCRIBE comes with those of producers and consumers.
    fn operations(&self, on: ResourceType) -> Vec<Operation> {
        use Operation::{Create, Read, Write};
        let of_producer: &[Operation] = match on {
            ResourceType::Topic => &[Write, Create],
            ResourceType::TransactionalId => &[Write],
            _ => &[],
        };
        let of_consumer: &[Operation] = match on {
            ResourceType::Topic | ResourceType::Group => &[Read],
            _ => &[],
        };
        let mut operations = self.operation.clone();
        operations.extend(of_producer.iter().filter(|_| self.producer));
        operations.extend(of_consumer.iter().filter(|_| self.consumer));
        operations.sort();
        operations.dedup();
        operations
    }

    /// Users with their permission.
    fn principals(&self) -> impl Iterator<Item = (String, Permission)> {
        let of = |users: &[AclUser], permission| {
            let users: Vec<_> = users.iter().map(|user| user.0.to_string()).collect();
            users.into_iter().map(move |user| (user, permission))
        };
        of(&self.allow, Permission::Allow).chain(of(&self.deny, Permission::Deny))
    }

    fn hosts(&self) -> Vec<String> {
        self.host.iter().map(ToString::to_string).collect()
    }

    /// Fails for an option that would not affect the ACLs. In a selection, that would select more than the user intends.
    fn check_effects(&self) -> Result<()> {
        let resources = self.resources();
        let has_names = resources.iter().any(|it| it.0 != ResourceType::Cluster);
        ensure!(
            !self.prefixed || has_names,
            "--prefixed needs --topic, --group or --transactional-id"
        );
        ensure!(
            !self.producer || !self.topic.is_empty() || !self.transactional_id.is_empty(),
            "--producer needs --topic"
        );
        ensure!(
            !self.consumer || !self.topic.is_empty() || !self.group.is_empty(),
            "--consumer needs --topic or --group"
        );
        if self.producer || self.consumer {
            for (kind, name) in resources {
                self.required_operations(kind, name)?;
            }
        }
        Ok(())
    }

    fn required_operations(&self, kind: ResourceType, name: &str) -> Result<Vec<Operation>> {
        let operations = self.operations(kind);
        ensure!(
            !operations.is_empty(),
            "name what may be done with the {} {name}: --operation",
            kind.name().to_ascii_lowercase()
        );
        Ok(operations)
    }

    /// The new ACLs: one for each user, address, resource and operation.
    ///
    /// # Errors
    /// When an option is missing, or an ACL can never match.
    pub(super) fn acls(&self) -> Result<Vec<ListedAcl>> {
        let resources = self.resources();
        ensure!(
            self.principals().next().is_some(),
            "name the user with --allow or --deny"
        );
        ensure!(
            !resources.is_empty(),
            "name what the ACL is for: --topic, --group, --transactional-id or --cluster"
        );
        ensure!(
            !self.consumer || !self.topic.is_empty() && !self.group.is_empty(),
            "--consumer needs --topic and --group: a consumer commits its offsets in a group"
        );
        ensure!(
            !self.producer || !self.topic.is_empty(),
            "--producer needs --topic"
        );
        self.check_effects()?;
        let hosts = match self.hosts() {
            hosts if hosts.is_empty() => vec![AclHost::Any.to_string()],
            hosts => hosts,
        };
        let mut acls = Vec::new();
        for (kind, name) in resources {
            for operation in self.required_operations(kind, name)? {
                check_operation(operation, kind)?;
                for (principal, permission) in self.principals() {
                    for host in &hosts {
                        acls.push(ListedAcl {
                            principal: principal.clone(),
                            resource_type: kind.code(),
                            name: name.to_owned(),
                            pattern_type: self.pattern_type(kind).code(),
                            permission: permission.code(),
                            operation: operation.code(),
                            host: host.clone(),
                        });
                    }
                }
            }
        }
        for acl in &acls {
            Acl::from_fields(&acl.fields())?;
        }
        Ok(acls)
    }

    fn pattern_type(&self, of: ResourceType) -> PatternType {
        match self.prefixed && of != ResourceType::Cluster {
            true => PatternType::Prefixed,
            false => PatternType::Literal,
        }
    }
}

/// Refuses an operation that no request does on resources of this type.
fn check_operation(operation: Operation, on: ResourceType) -> Result<()> {
    let known = on.operations();
    let names = known.iter().map(|known| known.name().to_ascii_lowercase());
    ensure!(
        operation == Operation::All || known.contains(&operation),
        "no request needs {} on a {}: the valid operations are {} and all",
        operation.name().to_ascii_lowercase(),
        on.name().to_ascii_lowercase(),
        names.collect::<Vec<_>>().join(", ")
    );
    Ok(())
}

impl Selection {
    /// Filters that select exactly the ACLs that `add` creates with these options. A missing option selects all values.
    ///
    /// # Errors
    /// When there are no options: all ACLs would be selected.
    pub(super) fn filters(&self) -> Result<Vec<Filter>> {
        let rules = &self.rules;
        let is_limited = !self.user.is_empty()
            || rules.principals().next().is_some()
            || !rules.resources().is_empty()
            || !rules.host.is_empty();
        ensure!(
            is_limited,
            "name a user with --user, --allow or --deny, a resource such as --topic, or a --host; dlog acl list shows all ACLs"
        );
        rules.check_effects()?;
        Ok(self.build(|kind| rules.pattern_type(kind).code()))
    }

    /// Filters that select all ACLs that apply to the named resources, or with `--prefixed` the ACLs of exactly these prefixes.
    pub(super) fn filters_for_names(&self) -> Result<Vec<Filter>> {
        if self.rules.prefixed {
            return self.filters();
        }
        self.rules.check_effects()?;
        Ok(self.build(|_| MATCH))
    }

    fn build(&self, pattern_type: impl Fn(ResourceType) -> i8) -> Vec<Filter> {
        let rules = &self.rules;
        let users = self.user.iter().map(|user| (user.0.to_string(), ANY));
        let rights = rules.principals();
        let rights = rights.map(|(principal, permission)| (principal, permission.code()));
        let principals: Vec<_> = users
            .chain(rights)
            .map(|(principal, permission)| (Some(principal), permission))
            .collect();
        let hosts: Vec<_> = rules.hosts().into_iter().map(Some).collect();
        let resources = rules.resources().into_iter();
        let resources: Vec<_> = resources
            .map(|(kind, name)| (Some(kind), Some(name)))
            .collect();
        let mut filters = Vec::new();
        for (kind, name) in or_any(resources, (None, None)) {
            let operations = match kind {
                Some(kind) => rules.operations(kind),
                None => rules.operation.clone(),
            };
            let operations: Vec<_> = operations.into_iter().map(Operation::code).collect();
            for operation in or_any(operations, ANY) {
                for (principal, permission) in or_any(principals.clone(), (None, ANY)) {
                    for host in or_any(hosts.clone(), None) {
                        filters.push(Filter {
                            principal: principal.clone(),
                            permission,
                            host,
                            resource_type: kind.map_or(ANY, ResourceType::code),
                            name: name.map(str::to_owned),
                            pattern_type: kind.map_or(ANY, &pattern_type),
                            operation,
                        });
                    }
                }
            }
        }
        filters
    }
}

/// The values, or the one that stands for all if there are none.
fn or_any<T>(values: Vec<T>, any: T) -> Vec<T> {
    match values.is_empty() {
        true => vec![any],
        false => values,
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    #[derive(Parser)]
    struct Line {
        #[command(flatten)]
        selection: Selection,
    }

    fn parse(line: &str) -> Selection {
        let words = std::iter::once("acl").chain(line.split_whitespace());
        Line::try_parse_from(words).unwrap().selection
    }

    #[test]
    fn options_become_acls() {
        let shown = |line: &str| {
            let acls = parse(line).rules.acls().unwrap();
            let acls = acls.iter().map(|acl| Acl::from_fields(&acl.fields()));
            let acls: Vec<String> = acls.map(|acl| acl.unwrap().to_string()).collect();
            acls.join("\n")
        };
        for (line, expected) in [
            (
                "--allow billing --operation Read --topic orders",
                "ALLOW READ on LITERAL TOPIC `orders` for User:billing from *",
            ),
            (
                "--deny User:* --operation all --topic a --prefixed --host 10.0.0.5",
                "DENY ALL on PREFIXED TOPIC `a` for User:* from 10.0.0.5",
            ),
            (
                "--allow a --consumer --topic t --group g",
                "ALLOW READ on LITERAL TOPIC `t` for User:a from *\nALLOW READ on LITERAL GROUP `g` for User:a from *",
            ),
            (
                "--allow a --producer --topic t --transactional-id x",
                "ALLOW WRITE on LITERAL TOPIC `t` for User:a from *\nALLOW CREATE on LITERAL TOPIC `t` for User:a from *\n\
                 ALLOW WRITE on LITERAL TRANSACTIONAL_ID `x` for User:a from *",
            ),
            (
                "--allow a --operation describe,alter-configs --cluster",
                "ALLOW DESCRIBE on LITERAL CLUSTER `kafka-cluster` for User:a from *\n\
                 ALLOW ALTER_CONFIGS on LITERAL CLUSTER `kafka-cluster` for User:a from *",
            ),
        ] {
            assert_eq!(shown(line), expected, "{line}");
        }
    }

    #[test]
    fn missing_options_are_named() {
        for (line, expected) in [
            ("--operation read --topic t", "--allow or --deny"),
            ("--allow a --operation read", "--topic, --group"),
            ("--allow a --topic t", "may be done with the topic t"),
            ("--allow a --consumer --topic t", "--consumer needs"),
            ("--allow a --producer --cluster", "--producer needs --topic"),
            (
                "--allow a --operation write --group g",
                "the valid operations are read, delete",
            ),
            ("--allow a --operation read --topic t*", "PREFIXED"),
        ] {
            let error = parse(line).rules.acls().unwrap_err().to_string();
            assert!(error.contains(expected), "{line}: {error}");
        }
    }

    #[test]
    fn a_selection_ignores_no_option() {
        for (line, expected) in [
            ("--user a --producer", "--producer needs"),
            ("--user a --consumer", "--consumer needs"),
            ("--user a --prefixed", "--prefixed needs"),
            ("--cluster --prefixed", "--prefixed needs"),
            ("--producer --topic t --group g", "the group g"),
        ] {
            for filters in [parse(line).filters(), parse(line).filters_for_names()] {
                let error = filters.unwrap_err().to_string();
                assert!(error.contains(expected), "{line}: {error}");
            }
        }
        let listed = parse("--topic t --prefixed").filters_for_names().unwrap();
        assert_eq!(listed[0].pattern_type, PatternType::Prefixed.code());
    }

    #[test]
    fn the_options_of_add_select_what_it_added() {
        for line in [
            "--allow a --deny b --operation read,write --topic t --topic u --host 10.0.0.5",
            "--allow a --producer --topic t --prefixed",
        ] {
            let selection = parse(line);
            let acls = selection.rules.acls().unwrap();
            let filters = selection.filters().unwrap();
            assert_eq!(filters.len(), acls.len());
            for acl in &acls {
                let selects = |filter: &Filter| {
                    let host = filter.host.as_ref().is_none_or(|host| *host == acl.host);
                    let (f, a) = (filter.fields(), acl.fields());
                    host && (f.resource_type, f.pattern_type, f.name, f.principal)
                        == (a.resource_type, a.pattern_type, a.name, a.principal)
                        && (f.operation, f.permission) == (a.operation, a.permission)
                };
                assert!(filters.iter().any(selects), "{line}: {acl:?}");
            }
        }
        parse("--operation read").filters().unwrap_err();
        let all = Selection::default().filters_for_names().unwrap();
        assert_eq!((all.len(), all[0].name.as_deref()), (1, None));
        let user = &parse("--user a").filters().unwrap()[0];
        assert_eq!(
            (user.permission, user.resource_type, user.pattern_type),
            (ANY, ANY, ANY)
        );
    }
}
