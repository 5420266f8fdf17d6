//! Passes the routes that change the registry to their rules.

use serde_json::{Value, json};

use super::request::Request;
use super::route::Write;
use crate::error::{Code, Result};
use crate::resolve;
use crate::rights::Access;
use crate::rules::{Plan, configure, delete, register, transfer, with_warnings};
use crate::settings::Mode;
use crate::subject::Name;

/// Decides a change.
pub(super) fn plan(access: &Access<'_>, request: &Request, write: &Write) -> Result<Plan> {
    let query = &request.query;
    match write {
        Write::Register(subject) => registration(access, request, subject),
        Write::DeleteSubject(subject) => delete::subject(access, subject, query.flag("permanent")),
        Write::DeleteVersion(subject, which) => {
            delete::version(access, subject, *which, query.flag("permanent"))
        }
        Write::SetConfig(scope) => {
            configure::set_config(access, scope, &request.body(Code::InvalidLevel)?)
        }
        Write::DeleteConfig(scope) => configure::delete_config(access, scope),
        Write::SetMode(scope) => {
            let body: Value = request.body(Code::InvalidMode)?;
            let mode = Mode::parse(body["mode"].as_str().unwrap_or_default())?;
            configure::set_mode(access, scope, mode, query.flag("force"))
        }
        Write::DeleteMode(scope) => configure::delete_mode(access, scope, query.flag("recursive")),
        Write::Import => transfer::import(access, &request.body::<Vec<Value>>(Code::BadRequest)?),
        Write::Adopt => Ok(transfer::adopt(access)),
    }
}

fn registration(access: &Access<'_>, request: &Request, subject: &Name) -> Result<Plan> {
    let normalize = request.query.flag("normalize");
    let (subject, given) = (&resolve::unaliased(access, subject)?, request.submission()?);
    let done = register::register(access, subject, &given, normalize)?;
    let (id, number) = (done.version.id, done.name.1);
    let warnings = register::warnings(access, subject, &given.content);
    // Serializers show no warnings, so the log has them too.
    let mut summary = format!("registered version {number} of {subject} with the id {id}");
    summary.extend(warnings.iter().flat_map(|it| ["; ", it]));
    let answer = if request.accepts_unknown_fields || request.query.flag("verbose") {
        with_warnings(
            request.version_json(access.state, &done.name, &done.version)?,
            warnings,
        )
    } else {
        json!({"id": id})
    };
    Ok(Plan {
        answer,
        summary,
        changes: done.changes,
    })
}
