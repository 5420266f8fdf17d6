//! Resolves the names in a pool, and builds its tables. Each check here is one that decoding or printing needs.

use std::collections::HashSet;
use std::mem::take;

use super::names::entry_name;
use super::pool::{
    Field, FieldId, FileId, Form, ImportKind, Kind, Label, MAIN_FILE, MAX_FIELD_NUMBER,
    MAX_NAME_BYTES, Message, MessageId, Options, Package, Place, Pool, Symbol,
};
use super::scalar::Scalar;
use super::tokens::name_too_long;
use super::well_known::WellKnown;
use super::wire::too_deep;
use crate::limits::MAX_DEPTH;
use crate::{Checks, TextError};

pub(super) fn link(pool: &mut Pool, checks: Checks) -> Result<(), TextError> {
    tidy_imports(pool);
    declare_packages(pool)?;
    declare_definitions(pool, checks)?;
    let resolver = Resolver {
        visible: pool.visible_files(),
        checks,
    };
    for id in 0..pool.fields.len() {
        resolver.resolve_field(pool, id)?;
    }
    resolver.resolve_methods(pool)?;
    confirm_maps(pool);
    confirm_groups(pool)?;
    check_depth(pool)?;
    index_fields(pool, checks)?;
    index_enums(pool);
    for id in 0..pool.messages.len() {
        pool.messages[id].well_known = WellKnown::of(pool, id);
    }
    Ok(())
}

/// Removes repeated imports, and puts the plain ones first, as Confluent's Java client does.
fn tidy_imports(pool: &mut Pool) {
    let imports = &mut pool.files[MAIN_FILE].imports;
    let mut seen = HashSet::new();
    imports.sort_by_key(|import| import.kind);
    imports.retain(|import| seen.insert(import.name.clone()));
    imports.sort_by_key(|import| import.kind != ImportKind::Plain);
}

fn declare_packages(pool: &mut Pool) -> Result<(), TextError> {
    pool.packages.push(Package::default());
    for id in 0..pool.files.len() {
        let package = &pool.files[id].package;
        if package.split('.').count() > MAX_DEPTH {
            let cause = format!("the package has more than {MAX_DEPTH} parts");
            return Err(pool.in_file(id, TextError::new(cause)));
        }
        let mut current = 0;
        for part in package.split_terminator('.') {
            if let Some(&Symbol::Package(known)) = pool.packages[current].members.get(part) {
                current = known;
                continue;
            }
            let new = pool.packages.len();
            (pool.packages[current].members).insert(part.into(), Symbol::Package(new));
            pool.packages.push(Package {
                parent: Some(current),
                ..Package::default()
            });
            current = new;
        }
        pool.files[id].package_id = current;
    }
    Ok(())
}

fn declare_definitions(pool: &mut Pool, checks: Checks) -> Result<(), TextError> {
    for id in 0..pool.messages.len() {
        let (place, name) = (pool.messages[id].place, pool.messages[id].name.clone());
        declare(pool, place, name, Symbol::Message(id), checks)?;
    }
    for id in 0..pool.enums.len() {
        let (place, name) = (pool.enums[id].place, pool.enums[id].name.clone());
        declare(pool, place, name, Symbol::Enum(id), checks)?;
    }
    for id in 0..pool.fields.len() {
        let field = &pool.fields[id];
        if field.extendee_name.is_some() {
            let (place, name) = (field.place, field.name.clone());
            declare(pool, place, name, Symbol::Extension(id), checks)?;
        }
    }
    Ok(())
}

/// Enters a name into its scope. If two files of a stored schema define it, the first one wins.
fn declare(
    pool: &mut Pool,
    place: Place,
    name: String,
    symbol: Symbol,
    checks: Checks,
) -> Result<(), TextError> {
    let full_name = pool.full_name(place, &name);
    if full_name.len() > MAX_NAME_BYTES {
        return Err(pool.error(place, name_too_long(&full_name)));
    }
    let members = match place.parent {
        Some(parent) => &mut pool.messages[parent].members,
        None => &mut pool.packages[pool.files[place.file].package_id].members,
    };
    let first = *members.entry(name).or_insert(symbol);
    let other = match pool.file_of(first) {
        _ if first == symbol => return Ok(()),
        Some(file) if file == place.file => "in this file".into(),
        Some(_) if checks == Checks::Lenient => return Ok(()),
        Some(MAIN_FILE) => "in the schema".into(),
        Some(file) => format!("in {:?}", pool.files[file].name),
        None => "as a package".into(),
    };
    Err(pool.error(place, format!("`{full_name}` is already defined {other}")))
}

struct Resolver {
    /// [`Pool::visible_files`].
    visible: Vec<bool>,
    checks: Checks,
}

impl Resolver {
    fn resolve_field(&self, pool: &mut Pool, id: FieldId) -> Result<(), TextError> {
        let place = pool.fields[id].place;
        let type_name = take(&mut pool.fields[id].type_name);
        if !type_name.is_empty() {
            pool.fields[id].kind = self.find_type(pool, place, &type_name)?;
        }
        if let Some(name) = pool.fields[id].extendee_name.take() {
            pool.fields[id].extendee = Some(self.find_message(pool, place, &name)?);
        }
        let Field { name, number, .. } = &pool.fields[id];
        if !(1..=MAX_FIELD_NUMBER).contains(number) {
            let cause = format!(
                "the field `{name}` has the number {number}; numbers go from 1 to {MAX_FIELD_NUMBER}"
            );
            return Err(pool.error(place, cause));
        }
        Ok(())
    }

    fn resolve_methods(&self, pool: &mut Pool) -> Result<(), TextError> {
        let mut services = take(&mut pool.files[MAIN_FILE].services);
        for method in services.iter_mut().flat_map(|it| &mut it.methods) {
            for argument in [&mut method.request, &mut method.response] {
                let id = self.find_message(pool, method.place, &argument.type_name)?;
                argument.type_name = pool.absolute_name(Kind::Message(id));
            }
        }
        pool.files[MAIN_FILE].services = services;
        Ok(())
    }

    fn find_message(&self, pool: &Pool, place: Place, name: &str) -> Result<MessageId, TextError> {
        match self.find_type(pool, place, name)? {
            Kind::Message(id) => Ok(id),
            _ => Err(pool.error(place, format!("`{name}` is not a message"))),
        }
    }

    /// Finds a type in the files that `place` can see. A stored schema may also use the imports of its imports.
    fn find_type(&self, pool: &Pool, place: Place, name: &str) -> Result<Kind, TextError> {
        let search = |can_see: &dyn Fn(FileId) -> bool| {
            pool.resolve(pool.scope(place), name, |symbol| {
                let kind = match symbol {
                    Symbol::Message(id) => Kind::Message(id),
                    Symbol::Enum(id) => Kind::Enum(id),
                    Symbol::Package(_) | Symbol::Extension(_) => return None,
                };
                let file = pool.file_of(symbol)?;
                can_see(file).then_some((kind, file))
            })
        };
        let found = match place.file {
            MAIN_FILE => search(&|file| self.visible[file]),
            _ => search(&|file| file != MAIN_FILE),
        };
        if let Some((kind, _)) = found {
            return Ok(kind);
        }
        let cause = match search(&|_| true) {
            Some((kind, _)) if self.checks == Checks::Lenient => return Ok(kind),
            Some((_, file)) if file != MAIN_FILE => {
                let file = &pool.files[file].name;
                format!("the type `{name}` is in {file:?}, which the schema does not import")
            }
            _ => format!("the type `{name}` is not defined"),
        };
        Err(pool.error(place, cause))
    }
}

/// Keeps [`Form::MapEntry`] for the messages that a `map` field can stand for. Others become plain messages, whose records have the
/// same bytes.
fn confirm_maps(pool: &mut Pool) {
    let mut users = vec![(0, 0); pool.messages.len()];
    for (id, field) in pool.fields.iter().enumerate() {
        if let Kind::Message(message) = field.kind {
            users[message] = (users[message].0 + 1, id);
        }
    }
    for (id, (count, user)) in users.into_iter().enumerate() {
        if pool.messages[id].form != Form::MapEntry {
            continue;
        }
        if count != 1 || !is_map(pool, &pool.fields[user], &pool.messages[id]) {
            pool.messages[id].form = Form::Message;
            continue;
        }
        pool.messages[id].options = Options::default();
        for &part in &pool.messages[id].fields {
            let part = &mut pool.fields[part];
            (part.label, part.default, part.options) = (Label::None, None, Options::default());
            part.json_name.clone_from(&part.name);
        }
    }
}

fn is_map(pool: &Pool, field: &Field, entry: &Message) -> bool {
    let &[key, value] = entry.fields.as_slice() else {
        return false;
    };
    let (key, value) = (&pool.fields[key], &pool.fields[value]);
    let is_part = |part: &Field, number, name| {
        part.number == number
            && part.name == name
            && matches!(part.label, Label::None | Label::Optional)
    };
    field.label == Label::Repeated
        && field.extendee.is_none()
        && field.place.parent == entry.place.parent
        && entry.name == entry_name(&field.name)
        && entry.members.is_empty()
        && entry.oneofs.is_empty()
        && entry.extension_ranges.is_empty()
        && is_part(key, 1, "key")
        && is_part(value, 2, "value")
        && matches!(key.kind, Kind::Scalar(scalar) if Scalar::can_be_key(scalar))
}

/// Checks that each group has a message of its own beside it, and marks that message.
fn confirm_groups(pool: &mut Pool) -> Result<(), TextError> {
    for id in 0..pool.fields.len() {
        let field = &pool.fields[id];
        let is_own = |message: &Message| {
            message.form == Form::Message
                && (message.place.file, message.place.parent)
                    == (field.place.file, field.place.parent)
                && message.name.to_ascii_lowercase() == field.name
        };
        match field.kind {
            _ if !field.is_group => {}
            Kind::Message(group) if is_own(&pool.messages[group]) => {
                pool.messages[group].form = Form::Group;
            }
            _ => {
                let cause = format!("the group `{}` has no message of its own", field.name);
                return Err(pool.error(field.place, cause));
            }
        }
    }
    Ok(())
}

fn check_depth(pool: &Pool) -> Result<(), TextError> {
    // A message comes after its parent in the pool.
    let mut depths = Vec::with_capacity(pool.messages.len());
    for message in &pool.messages {
        let depth = 1 + message.place.parent.map_or(0, |parent| depths[parent]);
        if depth > MAX_DEPTH && message.form != Form::MapEntry {
            return Err(pool.error(message.place, too_deep()));
        }
        depths.push(depth);
    }
    Ok(())
}

fn index_fields(pool: &mut Pool, checks: Checks) -> Result<(), TextError> {
    let fields = &pool.fields;
    for message in &mut pool.messages {
        let sorted = |key: fn(&Field) -> &str| {
            let mut ids = message.fields.clone();
            ids.sort_by_key(|&id| key(&fields[id]));
            ids
        };
        (message.by_name, message.by_json_name) =
            (sorted(|it| &it.name), sorted(|it| &it.json_name));
        message.fields.sort_by_key(|&id| fields[id].oneof);
        message.by_number.clone_from(&message.fields);
        message.required.clone_from(&message.fields);
        (message.required).retain(|&id| fields[id].label == Label::Required);
    }
    for (id, field) in fields.iter().enumerate() {
        if let Some(extendee) = field.extendee {
            pool.messages[extendee].by_number.push(id);
        }
    }
    for id in 0..pool.messages.len() {
        let mut ids = take(&mut pool.messages[id].by_number);
        ids.sort_by_key(|&id| fields[id].number);
        for pair in ids.windows(2) {
            let (first, second) = (&fields[pair[0]], &fields[pair[1]]);
            // Unrelated imports may give one number to two custom options.
            let is_tolerated = second.extendee.is_some()
                && (checks == Checks::Lenient || first.place.file != second.place.file);
            if first.number == second.number && !is_tolerated {
                let cause = format!(
                    "the fields `{}` and `{}` have the same number {}",
                    first.name, second.name, first.number
                );
                return Err(pool.error(second.place, cause));
            }
        }
        ids.dedup_by_key(|id| fields[*id].number);
        pool.messages[id].by_number = ids;
    }
    Ok(())
}

fn index_enums(pool: &mut Pool) {
    for definition in &mut pool.enums {
        let values = &definition.values;
        definition.by_number = (0..values.len()).collect();
        definition.by_name.clone_from(&definition.by_number);
        (definition.by_number).sort_by_key(|&index| values[index].number);
        (definition.by_name).sort_by_key(|&index| &values[index].name);
    }
}
