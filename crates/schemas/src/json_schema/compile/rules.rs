//! Builds the rules of a node from the keywords of any draft.

use std::collections::BTreeMap;
use std::slice;

use super::keywords::{Keywords, Read, decimal};
use super::references::Draft;
use crate::Checks;
use crate::json::{Json, Value};
use crate::json_schema::graph::{
    ArrayRules, Bound, Constants, Link, Logic, Node, NumberRules, ObjectRules, Side, StringRules,
    Weight,
};
use crate::json_schema::number::{Decimal, MAX_DIVISOR_DIGITS};
use crate::json_schema::value::{Kinds, canonical};

impl Keywords<'_, '_> {
    pub fn node(mut self) -> Read<Node> {
        self.check_annotations()?;
        let mut node = Node::new(Kinds::ALL);
        node.has_default = self.get("default").is_some();
        for keyword in ["$ref", "$recursiveRef", "$dynamicRef"] {
            self.add_reference(keyword, &mut node)?;
        }
        // Up to draft 7, the keywords beside `$ref` have no effect.
        if !node.applies_other_schemas() || self.draft > Draft::V7 {
            self.logic(&mut node.logic)?;
            node.kinds = node.kinds & self.kinds()?;
            node.constants = self.constants()?;
            node.number = unless_default(self.number()?);
            node.string = unless_default(self.string()?);
            node.object = unless_default(self.object(&mut node)?);
            node.array = unless_default(self.array(&node)?);
        }
        self.warn_of_unchecked();
        node.weight = Weight(1 + self.children.len() + self.bytes / 16);
        node.children = self.children;
        Ok(node)
    }

    /// Checks the keywords that do not affect validation.
    fn check_annotations(&mut self) -> Read<()> {
        if self.checks == Checks::Lenient {
            return Ok(());
        }
        for keyword in ["$id", "$schema", "description", "title"] {
            self.text(keyword)?;
        }
        for keyword in ["$defs", "definitions"] {
            for (_, definition) in self.members(keyword)? {
                self.queue(keyword, definition)?;
            }
        }
        Ok(())
    }

    fn logic(&mut self, logic: &mut Vec<Logic>) -> Read<()> {
        let all = self.schemas("allOf")?.unwrap_or_default();
        logic.extend(all.into_iter().map(Logic::Also));
        logic.extend(self.schemas("anyOf")?.map(Logic::AnyOf));
        logic.extend(self.schemas("oneOf")?.map(Logic::OneOf));
        logic.extend(self.schema("not")?.map(Logic::Not));
        if let Some(condition) = self.schema("if")? {
            let mut links = [condition, Link::ANYTHING, Link::ANYTHING];
            for (link, keyword) in links[1..].iter_mut().zip(["then", "else"]) {
                match self.schema(keyword)? {
                    Some(branch) => *link = branch,
                    None => self.children.push(*link),
                }
            }
            logic.push(Logic::If(links));
        }
        Ok(())
    }

    fn kinds(&self) -> Read<Kinds> {
        let Some(json) = self.get("type") else {
            return Ok(Kinds::ALL);
        };
        let names = match &json.value {
            Value::Array(names) => names,
            _ => slice::from_ref(json),
        };
        names.iter().try_fold(Kinds::NONE, |kinds, name| {
            let named = name.as_str().and_then(Kinds::from_name);
            if named.is_none() {
                let expected = "null, boolean, integer, number, string, array or object";
                self.refuse("type", name, expected)?;
            }
            Ok(kinds | named.unwrap_or(Kinds::ALL))
        })
    }

    fn constants(&mut self) -> Read<Option<Constants>> {
        let by_text = |values: &[Json]| -> BTreeMap<String, Json> {
            let mut entries = BTreeMap::new();
            entries.extend(values.iter().map(|json| (canonical(json), json.clone())));
            entries
        };
        let listed = self.list("enum")?.map(by_text);
        let single = self.get("const").map(slice::from_ref).map(by_text);
        let values = match (single, listed) {
            (None, None) => return Ok(None),
            (Some(values), None) | (None, Some(values)) => values,
            (Some(mut single), Some(listed)) => {
                single.retain(|text, _| listed.contains_key(text));
                single
            }
        };
        self.bytes += values.keys().map(|text| text.len() + 16).sum::<usize>();
        let kinds = values.values().map(Kinds::of);
        let kinds = kinds.fold(Kinds::NONE, |all, kind| all | kind);
        Ok(Some(Constants { values, kinds }))
    }

    fn number(&mut self) -> Read<NumberRules> {
        let mut bounds = Vec::new();
        for (side, plain, strict) in [
            (Side::Lower, "minimum", "exclusiveMinimum"),
            (Side::Upper, "maximum", "exclusiveMaximum"),
        ] {
            let bound = |exclusive| {
                move |limit| Bound {
                    side,
                    limit,
                    exclusive,
                }
            };
            let limit = self.typed(plain, "a number", decimal)?;
            if self.draft == Draft::V4 {
                bounds.extend(limit.map(bound(self.flag(strict)?)));
            } else {
                bounds.extend(limit.map(bound(false)));
                bounds.extend(self.typed(strict, "a number", decimal)?.map(bound(true)));
            }
        }
        let digits = bounds.iter().map(|bound| bound.limit.digits().len());
        self.bytes += digits.sum::<usize>();
        let expected = format!("a number above 0 with at most {MAX_DIVISOR_DIGITS} digits");
        let divisor = |value| decimal(value).filter(Decimal::is_divisor);
        Ok(NumberRules {
            bounds,
            multiple_of: self.typed("multipleOf", &expected, divisor)?,
        })
    }

    fn string(&mut self) -> Read<StringRules> {
        let pattern = self.text("pattern")?.zip(self.get("pattern"));
        let pattern = pattern.map(|(source, json)| self.pattern(source, json));
        let format = self.text("format")?;
        self.bytes += format.map_or(0, str::len);
        Ok(StringRules {
            length: self.counts("minLength", "maxLength")?,
            pattern: pattern.transpose()?,
            format: format.map(str::to_owned),
        })
    }

    fn array(&mut self, node: &Node) -> Read<ArrayRules> {
        let items = self.get("items").map(|json| &json.value);
        let (prefix, rest) = if self.draft < Draft::V2020 && matches!(items, Some(Value::Array(_)))
        {
            (self.schemas("items")?, self.schema("additionalItems")?)
        } else {
            (self.schemas("prefixItems")?, self.schema("items")?)
        };
        let mut rules = ArrayRules {
            length: self.counts("minItems", "maxItems")?,
            unique: self.flag("uniqueItems")?,
            prefix: prefix.unwrap_or_default(),
            rest,
            ..ArrayRules::default()
        };
        let mut counts = self.counts("minContains", "maxContains")?;
        if self.get("minContains").is_none() {
            counts.min = 1;
        }
        rules.contains = self.schema("contains")?.map(|link| (link, counts));
        if rules.rest.is_none() {
            rules.unevaluated = self.schema("unevaluatedItems")?;
            if !node.applies_other_schemas() && rules.contains.is_none() {
                rules.rest = rules.unevaluated.take();
            }
        }
        Ok(rules)
    }

    fn object(&mut self, node: &mut Node) -> Read<ObjectRules> {
        let mut rules = ObjectRules {
            size: self.counts("minProperties", "maxProperties")?,
            ..ObjectRules::default()
        };
        self.dependencies(&mut rules, &mut node.logic)?;
        if let Some(json) = self.get("required") {
            rules.required = self.names("required", json)?;
        }
        for (name, json) in self.members("properties")? {
            let link = self.child("properties", json)?;
            rules.properties.insert(name.clone(), link);
        }
        for (source, json) in self.members("patternProperties")? {
            let link = self.child("patternProperties", json)?;
            rules.patterns.push((self.pattern(source, json)?, link));
        }
        rules.names = self.schema("propertyNames")?;
        rules.additional = self.schema("additionalProperties")?;
        if rules.additional.is_none() {
            rules.unevaluated = self.schema("unevaluatedProperties")?;
            if !node.applies_other_schemas() {
                rules.additional = rules.unevaluated.take();
            }
        }
        Ok(rules)
    }

    /// Reads `dependencies`, and the two keywords that have replaced it.
    fn dependencies(&mut self, rules: &mut ObjectRules, logic: &mut Vec<Logic>) -> Read<()> {
        for keyword in ["dependencies", "dependentRequired", "dependentSchemas"] {
            for (name, json) in self.members(keyword)? {
                let has_names = match keyword {
                    "dependencies" => matches!(json.value, Value::Array(_)),
                    _ => keyword == "dependentRequired",
                };
                if has_names {
                    let names = rules.dependent_required.entry(name.clone()).or_default();
                    names.extend(self.names(keyword, json)?);
                } else {
                    logic.push(Logic::Dependent(name.clone(), self.child(keyword, json)?));
                }
            }
        }
        Ok(())
    }
}

fn unless_default<T: Default + PartialEq>(rules: T) -> Option<Box<T>> {
    (rules != T::default()).then(|| Box::new(rules))
}
