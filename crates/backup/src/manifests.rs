//! Reads and changes the manifest of a partition, by the steps of [`ManifestWriter`].

use std::ops::Range;

use bytes::Bytes;
use dlog_objects::Version;
use dlog_remote::object::{self, FormatError};
use dlog_remote::{
    Content, LastBatch, Manifest, ManifestWriter, Outcome, PartitionId, SegmentFooter,
};
use dlog_storage::planted::{Fault, is_planted};

use crate::archive::Archive;
use crate::error::{Error, Result};

/// The manifest of a partition, as its leader has last read or written it.
#[derive(Debug)]
pub struct OpenManifest {
    id: PartitionId,
    /// The manifest, and the change that is under way.
    pub writer: ManifestWriter,
    /// `None` if the store has no manifest.
    version: Option<Version>,
    size_bytes: u64,
}

impl Archive {
    /// The manifest of a partition; the default one if there is none.
    ///
    /// # Errors
    /// When it cannot be read.
    pub async fn read_manifest(&self, id: PartitionId) -> Result<Manifest> {
        let found = self.read(&self.names.manifest(id)).await?;
        Ok(found.map(|(manifest, _)| manifest).unwrap_or_default())
    }

    /// Reads a manifest for the leader of an epoch. A damaged one counts as empty, so that the log is copied again.
    ///
    /// # Errors
    /// [`Error::Fenced`], a newer format, or when the store fails.
    pub async fn open_manifest(&self, id: PartitionId, leader_epoch: i32) -> Result<OpenManifest> {
        let (manifest, version, size_bytes) = self.read_for_change(id).await?;
        let writer = ManifestWriter::new(leader_epoch, manifest)?;
        Ok(OpenManifest {
            id,
            writer,
            version,
            size_bytes,
        })
    }

    async fn read_for_change(&self, id: PartitionId) -> Result<(Manifest, Option<Version>, u64)> {
        let name = self.names.manifest(id);
        let Some(found) = self.store.read(&name).await? else {
            return Ok((Manifest::default(), None, 0));
        };
        let manifest = match object::open(&found.bytes) {
            Ok((manifest, _)) => manifest,
            Err(reason @ FormatError::Newer(_)) => return Err(self.unusable(&name)(reason)),
            Err(reason) => {
                tracing::warn!(event = "remote_copy_damaged", object = self.store.url_of(&name), %reason, "a manifest cannot be read: its partition is uploaded again, unless it is tiered");
                Manifest::default()
            }
        };
        Ok((manifest, Some(found.version), found.bytes.len() as u64))
    }
}

impl OpenManifest {
    /// The manifest in the store.
    pub fn stored(&self) -> &Manifest {
        self.writer.stored()
    }

    /// The size of its object.
    pub fn size_bytes(&self) -> u64 {
        self.size_bytes
    }

    /// Makes a remote segment without an index, which is never released. It takes as long as their checksum.
    pub fn seal_segment(
        id: PartitionId,
        offsets: Range<i64>,
        batches: Vec<u8>,
        last: LastBatch,
    ) -> (Bytes, Content) {
        let (crc32c, batch_bytes) = (crc32c::crc32c(&batches), batches.len() as u64);
        let object = object::seal(
            batches,
            &SegmentFooter {
                id,
                offsets,
                crc32c,
                index: None,
            },
        );
        let content = Content {
            size_bytes: object.len() as u64,
            batch_bytes,
            crc32c,
            last,
            summary: None,
        };
        (object.into(), content)
    }

    /// Lists a segment in the change that is under way. Returns the name under which it must be uploaded before the commit.
    ///
    /// # Errors
    /// When no change is under way, or the segment does not continue it.
    pub fn add_segment(
        &mut self,
        archive: &Archive,
        offsets: Range<i64>,
        content: Content,
    ) -> Result<String> {
        let draft = self
            .writer
            .draft_mut()
            .ok_or_else(|| Error::Refused("no change of the manifest is under way".to_owned()))?;
        let name = draft
            .append(offsets, content)
            .map_err(|error| Error::Refused(error.to_string()))?;
        Ok(archive.names.segment(self.id, name))
    }

    /// Writes the change that is under way.
    ///
    /// # Errors
    /// When the store does not have the change. It may still get it, so open the manifest again before the next one.
    pub async fn commit(&mut self, archive: &Archive) -> Result<()> {
        let Some(draft) = self.writer.draft() else {
            return Ok(());
        };
        // The simulation must find planted faults by their effects.
        if !(is_planted(Fault::WholeCopyOfReleased) || is_planted(Fault::UnheldSegments)) {
            debug_assert_eq!(self.writer.broken_invariant(), None, "{:?}", self.id);
        }
        let (name, bytes) = (
            archive.names.manifest(self.id),
            Bytes::from(object::seal(Vec::new(), draft)),
        );
        self.size_bytes = bytes.len() as u64;
        let written = match self.version.clone() {
            Some(version) => archive.store.replace(&name, bytes, version).await,
            None => archive.store.create(&name, bytes).await,
        };
        match written {
            Ok(version) => {
                self.version = Some(version);
                self.writer.written();
                Ok(())
            }
            Err(error) => {
                let (manifest, version, _) = archive.read_for_change(self.id).await?;
                self.version = version;
                match self.writer.found(manifest)? {
                    Outcome::Made => Ok(()),
                    Outcome::Dropped => Err(error.into()),
                }
            }
        }
    }
}
