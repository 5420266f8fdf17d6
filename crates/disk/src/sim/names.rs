//! The names on a simulated disk, as processes see them and as a power loss would leave them.
//!
//! Names point to numbered nodes, and a name is a folder's number with a file name. So a renamed folder
//! keeps what is in it, whichever of both names survives.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Component, Path};

use super::SplitMix;

/// Number of a file or folder.
pub(super) type NodeId = u64;

/// The folder that all others are in.
const ROOT: NodeId = 0;

/// A file or folder.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Node {
    pub(super) id: NodeId,
    pub(super) is_dir: bool,
}

/// A name in a folder.
pub(super) type Name = (NodeId, String);

type Entries = BTreeMap<Name, Node>;

#[derive(Clone, Debug)]
enum Change {
    Link(Name, Node),
    Unlink(Name, Node),
    Rename(Name, Name, Node),
}

impl Change {
    fn is_in(&self, dir: NodeId) -> bool {
        match self {
            Self::Link(name, _) | Self::Unlink(name, _) => name.0 == dir,
            Self::Rename(from, to, _) => from.0 == dir || to.0 == dir,
        }
    }

    fn apply(&self, entries: &mut Entries) {
        match self {
            Self::Link(name, node) => link(entries, name, *node),
            Self::Unlink(name, node) => unlink(entries, name, *node),
            Self::Rename(from, to, node) => {
                unlink(entries, from, *node);
                link(entries, to, *node);
            }
        }
    }
}

/// Whether the name belongs to another folder. Changes may survive in any order, but no file system
/// replaces or removes a folder that still has the name.
fn is_other_dir(entries: &Entries, name: &Name, node: Node) -> bool {
    entries
        .get(name)
        .is_some_and(|here| here.is_dir && here.id != node.id)
}

fn link(entries: &mut Entries, name: &Name, node: Node) {
    if !is_other_dir(entries, name, node) {
        entries.insert(name.clone(), node);
    }
}

fn unlink(entries: &mut Entries, name: &Name, node: Node) {
    if !is_other_dir(entries, name, node) {
        entries.remove(name);
    }
}

/// All names of a disk.
#[derive(Clone, Debug, Default)]
pub(super) struct Names {
    /// As processes see them.
    seen: Entries,
    /// Those that would survive power loss.
    durable: Entries,
    /// Changes whose folder was not synced since, oldest first.
    pending: Vec<Change>,
}

impl Names {
    /// The file or folder at a path.
    pub(super) fn find(&self, path: &Path) -> Option<Node> {
        let mut node = Node {
            id: ROOT,
            is_dir: true,
        };
        for component in path.components() {
            if let Component::Normal(name) = component {
                let name = (node.id, name.to_string_lossy().into_owned());
                node = *self.seen.get(&name)?;
            }
        }
        Some(node)
    }

    /// The number of a folder.
    pub(super) fn dir(&self, path: &Path) -> io::Result<NodeId> {
        match self.find(path) {
            Some(node) if node.is_dir => Ok(node.id),
            Some(_) => Err(io::ErrorKind::NotADirectory.into()),
            None => Err(io::ErrorKind::NotFound.into()),
        }
    }

    /// The last name of a path, which need not exist; its folder must.
    pub(super) fn name(&self, path: &Path) -> io::Result<Name> {
        let name = path.file_name().ok_or(io::ErrorKind::InvalidInput)?;
        let dir = self.dir(path.parent().unwrap_or(Path::new("")))?;
        Ok((dir, name.to_string_lossy().into_owned()))
    }

    pub(super) fn link(&mut self, name: Name, node: Node) {
        self.seen.insert(name.clone(), node);
        self.pending.push(Change::Link(name, node));
    }

    pub(super) fn unlink(&mut self, name: Name) -> io::Result<Node> {
        let node = self.seen.remove(&name).ok_or(io::ErrorKind::NotFound)?;
        self.pending.push(Change::Unlink(name, node));
        Ok(node)
    }

    pub(super) fn rename(&mut self, from: Name, to: Name) -> io::Result<()> {
        let node = *self.seen.get(&from).ok_or(io::ErrorKind::NotFound)?;
        let replaced = self.seen.get(&to);
        if replaced.is_some_and(|there| there.is_dir && self.entries(there.id).next().is_some()) {
            return Err(io::ErrorKind::DirectoryNotEmpty.into());
        }
        self.seen.remove(&from);
        self.seen.insert(to.clone(), node);
        self.pending.push(Change::Rename(from, to, node));
        Ok(())
    }

    /// The entries of a folder, by name.
    pub(super) fn entries(&self, dir: NodeId) -> impl Iterator<Item = (&Name, Node)> {
        self.seen
            .range((dir, String::new())..(dir + 1, String::new()))
            .map(|(name, node)| (name, *node))
    }

    /// Makes the names in a folder durable.
    pub(super) fn sync(&mut self, dir: NodeId) {
        let pending = std::mem::take(&mut self.pending);
        for change in pending {
            if change.is_in(dir) {
                change.apply(&mut self.durable);
            } else {
                self.pending.push(change);
            }
        }
    }

    /// Makes one name durable, without the other pending changes of its folder.
    pub(super) fn make_durable(&mut self, name: Name, node: Node) {
        self.durable.insert(name, node);
    }

    /// The files that have a name.
    pub(super) fn files(&self) -> impl Iterator<Item = NodeId> {
        let files = self.seen.values().filter(|node| !node.is_dir);
        files.map(|node| node.id)
    }

    /// The names after a power loss: the synced ones, and a random subset of the other changes.
    pub(super) fn after_power_loss(&self, random: &mut SplitMix) -> Self {
        let mut names = self.durable.clone();
        for change in &self.pending {
            if random.index(2) == 0 {
                change.apply(&mut names);
            }
        }
        // The content of a folder that lost its name is lost, too.
        let mut reachable = BTreeSet::new();
        reachable.insert(ROOT);
        let mut unseen = vec![ROOT];
        while let Some(dir) = unseen.pop() {
            let entries = names.range((dir, String::new())..(dir + 1, String::new()));
            for (_, node) in entries.filter(|(_, node)| node.is_dir) {
                if reachable.insert(node.id) {
                    unseen.push(node.id);
                }
            }
        }
        names.retain(|name, _| reachable.contains(&name.0));
        Self {
            seen: names.clone(),
            durable: names,
            pending: Vec::new(),
        }
    }
}
