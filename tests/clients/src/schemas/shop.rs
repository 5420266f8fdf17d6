//! Three secured nodes, and users with the least rights of `docs/SCHEMAS.md`.

use std::fs;
use std::path::Path;

use anyhow::{Context, Result, bail, ensure};

use super::job::{Answer, Job, Kind, Mode, PREFIX, Topic};
use super::programs::{Library, Programs};
use crate::cluster::Cluster;
use crate::compat::login;
use crate::operator::{Operator, input};
use crate::process::must;
use crate::secured::Secured;
use crate::users::PASSWORD;

const NODES: usize = 3;
const SETTINGS: [(&str, &str); 4] = [
    ("registry", "tls://{ip}:0"),
    ("group.initial.rebalance.delay.ms", "0"),
    ("offsets.topic.num.partitions", "3"),
    // A node that a busy machine delays does not count as dead.
    ("broker.session.timeout.ms", "30000"),
];

/// This user has WRITE on all topics, and may register shared imports.
pub(super) const WRITER: &str = "writer";
/// This user has READ on all topics.
pub(super) const READER: &str = "reader";
/// The options of `dlog acl add` for the registration of shared imports.
pub(super) const SHARED_IMPORTS: &str = "--operation create --topic _schemas";

/// The cluster and the clients' programs.
pub(super) struct Shop {
    pub(super) cluster: Cluster,
    pub(super) admin: Operator,
    secured: Secured,
    programs: Programs,
    /// The URL of each node's registry.
    registries: Vec<String>,
}

impl Shop {
    /// Starts the nodes in a folder that is emptied first.
    pub(super) fn start(dlog: &Path, folder: &Path, programs: Programs) -> Result<Self> {
        if folder.exists() {
            fs::remove_dir_all(folder)?;
        }
        fs::create_dir_all(folder)?;
        let mut cluster = Cluster::start_secured(dlog, folder, NODES, &SETTINGS)?;
        let url = |node| {
            Ok(format!(
                "https://{}",
                cluster.ready_field(node, "registry")?
            ))
        };
        let registries = (0..NODES).map(url).collect::<Result<_>>()?;
        let admin = cluster.operator();
        admin.add_user(WRITER)?;
        admin.allow(
            WRITER,
            &format!("--operation write --prefixed --topic {PREFIX}"),
        )?;
        admin.allow(WRITER, SHARED_IMPORTS)?;
        admin.add_user(READER)?;
        admin.allow(
            READER,
            &format!("--operation read --prefixed --topic {PREFIX} --group {PREFIX}"),
        )?;
        Ok(Self {
            secured: cluster
                .secured()
                .context("the cluster has no logins")?
                .clone(),
            cluster,
            admin,
            programs,
            registries,
        })
    }

    /// Describes one topic of each kind. They do not exist yet.
    pub(super) fn topics(&self, owner: &str, kinds: &[Kind]) -> Result<Vec<Topic>> {
        let definitions = self.programs.definitions();
        let topic = |kind: &Kind| Topic::new(&definitions, owner, *kind);
        kinds.iter().map(topic).collect()
    }

    /// Creates topics with this value of `dlog.schema.check`. Afterwards each node knows them, and all earlier users and ACLs.
    pub(super) fn create(&self, topics: &[Topic], check: &str) -> Result<()> {
        let names: Vec<_> = topics.iter().map(|topic| topic.name.as_str()).collect();
        let last = names.last().context("no topic to create")?;
        let names = names.join(" ");
        self.admin.run(&format!(
            "topic create {names} --partitions 1 --config dlog.schema.check={check}"
        ))?;
        self.admin
            .until_each_node_accepts(&format!("topic describe {last}"))
    }

    /// Runs a library's program. Returns its answer for each topic, also if that is an error.
    pub(super) fn attempt(
        &self,
        library: Library,
        user: &str,
        mode: Mode,
        topics: &[Topic],
    ) -> Result<Vec<Answer>> {
        // Neighbours in the list use different nodes. A library reads at another node than it writes.
        let node = library as usize + usize::from(user == READER);
        let job = Job {
            mode,
            bootstrap: self.cluster.bootstrap(),
            registry: &self.registries[node % NODES],
            group: format!("{PREFIX}{}", library.name()),
            descriptors: &self.programs.descriptors(),
            topics,
        };
        let of_user = Secured {
            user: user.to_owned(),
            ..self.secured.clone()
        };
        let mut command = self.programs.command(library);
        command
            .envs(login::environment(
                &of_user,
                PASSWORD,
                "SCRAM-SHA-256",
                "1.3",
            ))
            .stdin(input(&serde_json::to_string(&job)?)?);
        let output = must(&mut command).with_context(|| format!("{}, {mode:?}", library.name()))?;
        let answers: Vec<Answer> = serde_json::from_str(&output).with_context(|| output.clone())?;
        ensure!(
            answers.len() == topics.len(),
            "answers are missing: {output}"
        );
        Ok(answers)
    }

    /// As [`Self::attempt`], but an error for a topic is a failure.
    pub(super) fn run(
        &self,
        library: Library,
        user: &str,
        mode: Mode,
        topics: &[Topic],
    ) -> Result<Vec<Answer>> {
        let answers = self.attempt(library, user, mode, topics)?;
        let error = |(topic, answer): (&Topic, &Answer)| {
            Some(format!("{}: {}", topic.name, answer.error.as_ref()?))
        };
        let errors: Vec<_> = topics.iter().zip(&answers).filter_map(error).collect();
        if !errors.is_empty() {
            bail!("{}, {mode:?}:\n{}", library.name(), errors.join("\n"));
        }
        Ok(answers)
    }

    /// Lets a library read topics, and compares the values.
    pub(super) fn read(&self, library: Library, topics: &[Topic]) -> Result<()> {
        let answers = self.run(library, READER, Mode::Read, topics)?;
        let mut pairs = topics.iter().zip(answers);
        pairs.try_for_each(|(topic, answer)| topic.expect_values(library.name(), &answer.values))
    }

    /// The commands of `dlog` with the login of a user.
    pub(super) fn operator(&self, user: &str) -> Result<Operator> {
        let file = self.secured.dir.join(format!("{user}.conf"));
        let settings = [
            "security.protocol=SASL_SSL".to_owned(),
            "sasl.mechanism=SCRAM-SHA-256".to_owned(),
            format!("sasl.username={user}"),
            format!("sasl.password={PASSWORD}"),
            format!("ssl.ca.location={}", self.secured.authority().display()),
        ];
        fs::write(&file, settings.join("\n"))?;
        Ok(Operator {
            login: Some(file),
            ..self.admin.clone()
        })
    }
}
