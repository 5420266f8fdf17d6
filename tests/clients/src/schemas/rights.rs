//! A registration needs WRITE on the topic, and a lookup by id needs DESCRIBE. Each library must show the status 403.

use std::slice;

use anyhow::{Result, ensure};

use super::job::{Answer, Kind, Mode};
use super::programs::Library;
use super::shop::{SHARED_IMPORTS, Shop, WRITER};

/// This user may read one topic, and register shared imports.
const GUEST: &str = "guest";
const FORBIDDEN: u16 = 403;

pub(super) fn run(shop: &Shop) -> Result<()> {
    let readable = shop.topics("readable", &[Kind::Avro])?.remove(0);
    let hidden = shop.topics("hidden", &[Kind::Avro])?.remove(0);
    shop.admin.add_user(GUEST)?;
    shop.admin.allow(GUEST, SHARED_IMPORTS)?;
    shop.admin.allow(
        GUEST,
        &format!("--operation read --topic {}", readable.name),
    )?;
    shop.create(&[readable.clone(), hidden.clone()], "off")?;
    let written = shop
        .run(
            Library::Python,
            WRITER,
            Mode::Write,
            slice::from_ref(&hidden),
        )?
        .remove(0);
    let leaked = [hidden.with_records(written.records.into_iter().map(Some).collect())];
    for library in Library::ALL {
        let registration = shop.attempt(library, GUEST, Mode::Write, slice::from_ref(&readable))?;
        expect_forbidden(library, "registration", &registration[0])?;
        let lookup = shop.attempt(library, GUEST, Mode::Decode, &leaked)?;
        expect_forbidden(library, "lookup", &lookup[0])?;
    }
    let subjects = shop.admin.run("schema list --json")?;
    ensure!(
        subjects.contains(&hidden.subject()) && !subjects.contains(&readable.subject()),
        "only the writer's subject should exist: {subjects}"
    );
    // DESCRIBE was the only right that the lookup lacked.
    shop.admin.allow(
        GUEST,
        &format!("--operation describe --topic {}", hidden.name),
    )?;
    crate::retry("a lookup with DESCRIBE", || {
        let lookup = shop.run(Library::Franz, GUEST, Mode::Decode, &leaked)?;
        hidden.expect_values(GUEST, &lookup[0].values)
    })
}

fn expect_forbidden(library: Library, action: &str, answer: &Answer) -> Result<()> {
    let (name, error) = (library.name(), answer.error.as_deref().unwrap_or_default());
    ensure!(
        answer.status == Some(FORBIDDEN),
        "the {action} of {name} was not forbidden: {answer:?}"
    );
    println!("{name}, {action}: {error}");
    Ok(())
}
