//! Turns the JSON of a schema and of its imports into a [`Graph`].

mod keywords;
mod meta_schema;
mod references;
mod rules;
mod unchecked;
mod uri;

use std::cell::RefCell;
use std::collections::HashMap;

use keywords::Keywords;
use references::{Located, Resources};
use unchecked::Warnings;

use super::graph::{Graph, Link, Logic, Node};
use super::pattern::Patterns;
use super::value::{self, Kinds};
use crate::json::{Json, Value};
use crate::{Checks, Import, TextError};

/// The number of nodes that all graphs begin with: [`Link::ANYTHING`] and [`Link::NOTHING`].
const FIXED_NODES: usize = 2;

/// Compiles a document whose fields are sorted. Also returns a warning for each unchecked keyword.
pub(super) fn compile(
    document: &Json,
    imports: &[Import<'_>],
    checks: Checks,
) -> Result<(Graph, Vec<TextError>), TextError> {
    let imports: Vec<_> = imports.iter().map(parse_import).collect::<Result<_, _>>()?;
    let mut compiler = Compiler {
        resources: Resources::new(document, &imports, checks)?,
        patterns: Patterns::default(),
        warnings: RefCell::default(),
        sources: Vec::new(),
        links: HashMap::new(),
    };
    let root = compiler.link(compiler.resources.locate(document, 0));
    let root = root
        .ok_or_else(|| TextError::at(document.line, "a schema must be an object or a boolean"))?;
    let mut nodes = vec![Node::new(Kinds::ALL), Node::new(Kinds::NONE)];
    while let Some(&source) = compiler.sources.get(nodes.len() - FIXED_NODES) {
        nodes.push(Keywords::new(&mut compiler, source).node()?);
    }
    let (targets, cycle) = follow_references(&nodes);
    if let (Some(index), Checks::Strict) = (cycle, checks) {
        let Located { json, resource } = compiler.sources[index - FIXED_NODES];
        let cause = "the schema refers to itself without a property or an item in between";
        let resource = compiler.resources.get(resource);
        return Err(resource.error(json.line, cause.into()));
    }
    let graph = Graph {
        nodes,
        targets,
        root,
    };
    Ok((graph, compiler.warnings.into_inner().into_list()))
}

fn parse_import<'a>(import: &Import<'a>) -> Result<(&'a str, Json), TextError> {
    let mut json = value::parse_schema(crate::without_mark(import.text))
        .map_err(|error| references::in_import(import.name, &error))?;
    value::sort_fields(&mut json);
    Ok((import.name, json))
}

struct Compiler<'a> {
    resources: Resources<'a>,
    patterns: Patterns,
    warnings: RefCell<Warnings>,
    /// The subschemas that have a link, in the order of their nodes. It is also the queue of the compiler.
    sources: Vec<Located<'a>>,
    links: HashMap<*const Json, Link>,
}

impl<'a> Compiler<'a> {
    /// Returns the link of a subschema, and queues a new one. Returns `None` for a value that is not a schema.
    fn link(&mut self, source: Located<'a>) -> Option<Link> {
        match &source.json.value {
            Value::Bool(true) => Some(Link::ANYTHING),
            Value::Bool(false) => Some(Link::NOTHING),
            Value::Object(fields) if fields.is_empty() => Some(Link::ANYTHING),
            Value::Object(_) => Some(*self.links.entry(source.json).or_insert_with(|| {
                self.sources.push(source);
                Link(FIXED_NODES + self.sources.len() - 1)
            })),
            _ => None,
        }
    }
}

/// Returns [`Graph::targets`], and a node whose logic leads back to it. Validation with such a node may never end.
fn follow_references(nodes: &[Node]) -> (Vec<usize>, Option<usize>) {
    #[derive(Clone, Copy, PartialEq)]
    enum Visit {
        New,
        Open,
        Done,
    }
    let mut targets: Vec<usize> = (0..nodes.len()).collect();
    let mut visits = vec![Visit::New; nodes.len()];
    let mut cycle = None;
    // Each entry is a node, and whether its subschemas are done.
    let mut stack: Vec<_> = (0..nodes.len()).rev().map(|index| (index, false)).collect();
    while let Some((index, leaving)) = stack.pop() {
        let node = &nodes[index];
        if leaving {
            visits[index] = Visit::Done;
            if let ([Logic::Also(link)], false) = (node.logic.as_slice(), node.has_own_rules()) {
                targets[index] = targets[link.0];
            }
        } else if visits[index] == Visit::Open {
            cycle = cycle.or(Some(index));
        } else if visits[index] == Visit::New {
            visits[index] = Visit::Open;
            stack.push((index, true));
            let links = node.logic.iter().flat_map(Logic::links);
            stack.extend(links.map(|link| (link.0, false)));
        }
    }
    (targets, cycle)
}
