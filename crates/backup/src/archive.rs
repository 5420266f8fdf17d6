//! Reads and writes single objects of a cluster.

use std::ops::Range;

use bytes::Bytes;
use dlog_metadata::record::{decode_change, encode_change};
use dlog_metadata::{MetadataImage, snapshot};
use dlog_objects::{ErrorKind, Listed, Store};
use dlog_remote::names::Names;
use dlog_remote::object::{self, Footer, FormatError};
use dlog_remote::{MetadataFooter, PartitionCopy, Piece, RecoveredMark};
use dlog_storage::record::Batch;
use futures_util::{StreamExt, TryStreamExt, stream};

use crate::error::{Error, Result};

/// Size of the first read of a footer. A larger footer takes a second one.
const FOOTER_GUESS_BYTES: u64 = 64 << 10;

/// Bytes that a plan reads from the end of each partition of a coordinator's log.
const RECENT_BYTES: u64 = 32 << 20;

/// Number of pieces of such a log that are read at a time.
const PIECES_AT_A_TIME: usize = 64;

/// The objects of one cluster in a store.
#[derive(Clone, Debug)]
pub struct Archive {
    /// The store.
    pub store: Store,
    /// The names of the objects.
    pub names: Names,
}

/// Runs requests, as many at a time as a store sends. Returns their results in order, or the first error.
pub(crate) async fn all<T>(requests: Vec<impl Future<Output = Result<T>>>) -> Result<Vec<T>> {
    stream::iter(requests)
        .buffered(Store::MAX_PARALLEL)
        .try_collect()
        .await
}

/// The batches with records of these offsets, from bytes whose checksum was compared.
///
/// # Errors
/// When the bytes are not whole batches.
pub fn batches(mut bytes: Bytes, offsets: &Range<i64>) -> Result<Vec<Batch>, FormatError> {
    let mut batches = Vec::new();
    while !bytes.is_empty() {
        let batch = Batch::split_first(&mut bytes)
            .map_err(|error| FormatError::damaged(error.to_string()))?;
        let batch = batch.ok_or_else(|| FormatError::damaged("it ends inside a batch"))?;
        if batch.header().next_offset() > offsets.start && batch.header().base_offset < offsets.end
        {
            batches.push(batch);
        }
    }
    Ok(batches)
}

/// The metadata as the body of an object.
pub(crate) fn encode_image(image: &MetadataImage) -> Result<Vec<u8>> {
    let mut text = Vec::new();
    for change in snapshot::changes(image) {
        text.extend(encode_change(&change).map_err(|error| Error::Refused(error.to_string()))?);
        text.push(b'\n');
    }
    Ok(object::compress(&text))
}

/// Reverses [`encode_image`].
pub(crate) fn decode_image(body: &[u8], crc32c: u32, url: &str) -> Result<MetadataImage> {
    let text = object::check_bytes(body, body.len() as u64, crc32c)
        .and_then(|()| object::decompress(body));
    let text = text.map_err(|reason| Error::Format {
        url: url.to_owned(),
        reason,
    })?;
    let mut image = MetadataImage::default();
    for line in text
        .split(|byte| *byte == b'\n')
        .filter(|line| !line.is_empty())
    {
        let applied = decode_change(line)
            .and_then(|change| change.iter().try_for_each(|record| image.apply(record)));
        applied.map_err(|error| {
            Error::Refused(format!(
                "{url} cannot be used: {error}; use the release that wrote it"
            ))
        })?;
    }
    Ok(image)
}

impl Archive {
    /// The objects of the cluster with this id.
    ///
    /// # Errors
    /// [`Error::Name`].
    pub fn new(store: Store, cluster: &str) -> Result<Self> {
        Ok(Self {
            store,
            names: Names::of_cluster(cluster)?,
        })
    }

    /// Turns a fault in the bytes of an object into an error that names the object.
    pub fn unusable(&self, name: &str) -> impl Fn(FormatError) -> Error + use<> {
        let url = self.store.url_of(name);
        move |reason| Error::Format {
            url: url.clone(),
            reason,
        }
    }

    pub(crate) fn missing(&self, name: &str) -> Error {
        Error::Missing(self.store.url_of(name))
    }

    /// Reads a small object: its footer and its body.
    pub(crate) async fn read<F: Footer>(&self, name: &str) -> Result<Option<(F, Bytes)>> {
        let Some(found) = self.store.read(name).await? else {
            return Ok(None);
        };
        let (footer, body) = object::open(&found.bytes).map_err(self.unusable(name))?;
        Ok(Some((footer, found.bytes.slice_ref(body))))
    }

    /// Reads the footer of a listed object. `None` if the object was deleted since.
    pub(crate) async fn read_footer<F: Footer>(&self, listed: &Listed) -> Result<Option<F>> {
        let (name, size_bytes) = (&listed.name, listed.size_bytes);
        let mut wanted = FOOTER_GUESS_BYTES;
        loop {
            let range = size_bytes.saturating_sub(wanted)..size_bytes.max(1);
            let Some(found) = self.store.read_range(name, range).await? else {
                return Ok(None);
            };
            let needed = object::end_bytes::<F>(&found.bytes).map_err(self.unusable(name))? as u64;
            if needed <= wanted {
                return Ok(Some(
                    object::open(&found.bytes).map_err(self.unusable(name))?.0,
                ));
            }
            wanted = needed;
        }
    }

    /// Reads bytes of an object that must exist.
    ///
    /// # Errors
    /// [`Error::Missing`], or when the store fails.
    pub async fn read_bytes(&self, name: &str, range: Range<u64>) -> Result<Bytes> {
        if range.is_empty() {
            return Ok(Bytes::new());
        }
        let found = self.store.read_range(name, range).await?;
        Ok(found.ok_or_else(|| self.missing(name))?.bytes)
    }

    /// Compares the bytes of a piece with its checksum, and returns the batches that count.
    ///
    /// # Errors
    /// [`Error::Format`].
    pub fn open_piece(&self, piece: &Piece, bytes: Bytes) -> Result<Vec<Batch>> {
        let checked = object::check_bytes(&bytes, piece.size_bytes(), piece.crc32c);
        checked
            .and_then(|()| batches(bytes, &piece.offsets))
            .map_err(self.unusable(&piece.object))
    }

    pub(crate) async fn read_piece(&self, piece: &Piece) -> Result<Vec<Batch>> {
        self.open_piece(
            piece,
            self.read_bytes(&piece.object, piece.bytes.clone()).await?,
        )
    }

    /// Calls `visit` for the batches in the last pieces of a partition, in order.
    pub(crate) async fn read_recent(
        &self,
        copy: &PartitionCopy,
        mut visit: impl FnMut(&Batch),
    ) -> Result<()> {
        let mut bytes = 0;
        let recent = copy.pieces.iter().rev().take_while(|piece| {
            bytes += piece.size_bytes();
            bytes - piece.size_bytes() < RECENT_BYTES
        });
        let first = copy.pieces.len() - recent.count();
        for pieces in copy.pieces[first..].chunks(PIECES_AT_A_TIME) {
            let reads = pieces.iter().map(|piece| self.read_piece(piece));
            all(reads.collect())
                .await?
                .iter()
                .flatten()
                .for_each(&mut visit);
        }
        Ok(())
    }

    /// Creates an object whose name always stands for the same content. So an existing one is as good.
    ///
    /// # Errors
    /// When the store fails.
    pub async fn put_once(&self, name: &str, bytes: Bytes) -> Result<()> {
        let last = (bytes.len() as u64).saturating_sub(1);
        match self.store.create(name, bytes).await {
            // S3 also refuses a write while another one is under way, which may fail.
            Err(error) if error.kind == ErrorKind::Conflict => {
                let found = self.store.read_range(name, last..last + 1).await?;
                found
                    .filter(|found| found.bytes.len() == 1)
                    .map(drop)
                    .ok_or(error.into())
            }
            created => Ok(created.map(drop)?),
        }
    }

    /// Creates an object unless it exists. Returns the footer that the store has afterwards.
    pub(crate) async fn put_first<F: Footer>(
        &self,
        name: &str,
        body: Vec<u8>,
        footer: F,
    ) -> Result<F> {
        match self
            .store
            .create(name, object::seal(body, &footer).into())
            .await
        {
            Ok(_) => Ok(footer),
            Err(error) if error.kind == ErrorKind::Conflict => {
                Ok(self.read(name).await?.ok_or(error)?.0)
            }
            Err(error) => Err(error.into()),
        }
    }

    pub(crate) async fn delete_all(&self, objects: &[Listed]) -> Result<()> {
        let deletions = objects
            .iter()
            .map(async |object| Ok(self.store.delete(&object.name).await?));
        all(deletions.collect()).await.map(drop)
    }

    /// Writes the metadata as of the entry with this index.
    ///
    /// # Errors
    /// When the store fails.
    pub async fn write_metadata(&self, index: u64, object: Bytes) -> Result<()> {
        let name = self.names.metadata(index);
        let refusal = match self.store.create(&name, object.clone()).await {
            Err(error) if error.kind == ErrorKind::Conflict => error,
            created => return Ok(created.map(drop)?),
        };
        let found = self.store.read(&name).await?.ok_or(refusal)?;
        // The object is damaged, or from before the data folders were restored from copies.
        if found.bytes != object {
            self.store.replace(&name, object, found.version).await?;
        }
        Ok(())
    }

    /// The object with these metadata. It takes as long as writing a snapshot.
    ///
    /// # Errors
    /// When they cannot be encoded.
    pub fn metadata_object(image: &MetadataImage) -> Result<Bytes> {
        let body = encode_image(image)?;
        let footer = MetadataFooter {
            crc32c: crc32c::crc32c(&body),
        };
        Ok(object::seal(body, &footer).into())
    }

    /// The newest metadata, if there are any.
    ///
    /// # Errors
    /// When they cannot be read.
    pub async fn newest_metadata(&self) -> Result<Option<MetadataImage>> {
        for listed in self
            .store
            .list(&self.names.all_metadata())
            .await?
            .iter()
            .rev()
        {
            if let Some((footer, body)) = self.read::<MetadataFooter>(&listed.name).await? {
                return decode_image(&body, footer.crc32c, &self.store.url_of(&listed.name))
                    .map(Some);
            }
        }
        Ok(None)
    }

    /// The id of the cluster that was recovered from this one, if there is one.
    ///
    /// # Errors
    /// When the mark cannot be read.
    pub async fn recovered_as(&self) -> Result<Option<String>> {
        Ok(self.recovered_mark().await?.map(|mark| mark.cluster))
    }

    pub(crate) async fn recovered_mark(&self) -> Result<Option<RecoveredMark>> {
        let mark = self.read::<RecoveredMark>(&self.names.recovered()).await?;
        Ok(mark.map(|(mark, _)| mark))
    }
}
