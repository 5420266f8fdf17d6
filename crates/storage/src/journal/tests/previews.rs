//! Reading logs with their entries, after a crash and beside a running journal.

use std::path::Path;
use std::sync::Arc;

use super::damage::{RECORDS, crashed, first_file, journal_folder, remove, segment, shorten};
use super::node::{DATA, Node, dir, roomy, tiny};
use crate::checkpoint;
use crate::disk::{Disk, OpenMode, SimDisk};
use crate::journal::Previewer;
use crate::offline::{Behind, LogView};
use crate::record::{BATCH_HEADER_BYTES, crc32c};
use crate::segment::PAGE_BYTES;

fn previewer(disk: &SimDisk) -> Previewer {
    Previewer::new(Arc::new(disk.clone()), Path::new(DATA))
}

fn view(disk: &SimDisk) -> LogView {
    LogView::new(previewer(disk).log("t-0"), &dir(0))
}

/// The number of records in a view, all of which must be sound.
fn records(view: &LogView) -> usize {
    let mut dumped = 0;
    let walked = view.dump(0, |frame| {
        dumped += usize::from(frame.sound);
        true
    });
    walked.unwrap();
    let reports = view.verify(|_| ()).unwrap();
    assert!(reports.iter().all(|it| it.damage.is_none()), "{reports:?}");
    assert_eq!(
        reports.iter().map(|it| it.records).sum::<u64>(),
        dumped as u64
    );
    dumped
}

/// The bytes of all batches in the view of the first log.
fn batches(disk: &SimDisk) -> Vec<u8> {
    let mut bytes = Vec::new();
    let walked = view(disk).dump(0, |frame| {
        bytes.extend_from_slice(&frame.content);
        true
    });
    walked.unwrap();
    bytes
}

/// Runs `change` after this many reads of the disk.
fn after_reads(disk: &SimDisk, reads: usize, change: Box<dyn FnOnce() + Send>) {
    let same = disk.clone();
    disk.before_next_read(move || match reads.checked_sub(1) {
        Some(left) => after_reads(&same, left, change),
        None => change(),
    });
}

#[test]
fn a_preview_has_the_bytes_of_a_replay_and_changes_nothing() {
    let disk = crashed();
    let (replayed, changes) = (disk.process_kill(), disk.changes());
    Node::start(&replayed, roomy()).unwrap();
    for max_index_bytes in [0, usize::MAX] {
        let mut previewer = previewer(&disk);
        previewer.max_index_bytes = max_index_bytes;
        for index in [1, 0, 1] {
            let preview = previewer.log(&format!("t-{index}"));
            let file = preview.disk.open(&segment(index), OpenMode::Read).unwrap();
            let expected = replayed.content(&segment(index)).unwrap();
            for start in 0..=expected.len() {
                let mut bytes = [0xee; 200];
                let read = file.read_at(&mut bytes, start as u64).unwrap();
                assert_eq!(
                    bytes[..read],
                    expected[start..expected.len().min(start + 200)]
                );
            }
            let view = LogView::new(preview, &dir(index));
            assert_eq!((records(&view), view.problem()), (RECORDS, None));
            assert_eq!(view.losses(Behind::Keep, |_| ()).unwrap(), []);
        }
    }
    assert_eq!(disk.changes(), changes);
}

#[test]
fn entries_do_not_count_without_their_stream_id() {
    for id in [None, Some(1)] {
        let disk = crashed();
        let stored = checkpoint::read(&disk, &dir(0)).unwrap().whole().unwrap();
        checkpoint::write_with_stream(&disk, &dir(0), &stored, id).unwrap();
        let view = view(&disk);
        assert_eq!((records(&view), view.problem()), (2, None));
    }
}

#[test]
fn a_preview_names_what_a_replay_would_refuse() {
    type Harm = fn(&SimDisk);
    let harms: [(&str, bool, Harm); 6] = [
        ("damaged frame at byte 4096", true, |disk| {
            disk.flip_bit(&first_file(), 4200 * 8);
        }),
        ("journal is missing", true, |disk| {
            remove(disk, &first_file());
        }),
        ("the file ends here", true, |disk| {
            shorten(disk, &segment(0), 10);
        }),
        ("the file is missing", true, |disk| {
            remove(disk, &segment(0));
        }),
        ("missing or unreadable", true, |disk| {
            remove(disk, &checkpoint::path(&dir(0)));
        }),
        ("state is missing", false, |disk| {
            disk.remove_dir_all(&journal_folder()).unwrap();
        }),
    ];
    for (expected, is_damage, harm) in harms {
        let disk = crashed();
        harm(&disk);
        let problem = view(&disk).problem().cloned().expect(expected);
        assert!(problem.to_string().contains(expected), "{problem}");
        assert_eq!(problem.is_damage(), is_damage, "{problem}");
    }
}

#[test]
fn the_beginning_of_a_batch_is_damage_only_without_the_journal() {
    let disk = crashed();
    let mut bytes = batches(&disk);
    bytes.extend_from_within(..30);
    disk.set_content(&segment(0), bytes);
    assert_eq!(records(&view(&disk)), RECORDS);
    checkpoint::remove_stream(&disk, &dir(0)).unwrap();
    assert!(view(&disk).verify(|_| ()).unwrap()[0].damage.is_some());
}

/// The segment of [`crashed`], with one more batch that ends in its second page, and with zeros behind that.
fn with_batch_before_zeros() -> Vec<u8> {
    let disk = crashed();
    let mut bytes = batches(&disk);
    let mut batch = bytes[..BATCH_HEADER_BYTES].to_vec();
    batch.resize(PAGE_BYTES, 7);
    batch[..8].copy_from_slice(&(RECORDS as u64).to_be_bytes());
    batch[8..12].copy_from_slice(&(PAGE_BYTES as u32 - 12).to_be_bytes());
    let crc = crc32c(&batch[21..]);
    batch[17..21].copy_from_slice(&crc.to_be_bytes());
    bytes.extend(batch);
    bytes.resize(4 * PAGE_BYTES, 0);
    bytes
}

#[test]
fn a_drain_may_end_within_zeros_that_were_written_ahead() {
    for (written, is_sound) in [(PAGE_BYTES, true), (PAGE_BYTES + 1, false)] {
        let (disk, mut bytes) = (crashed(), with_batch_before_zeros());
        bytes[written..].fill(0);
        disk.set_content(&segment(0), bytes);
        let view = view(&disk);
        assert_eq!(view.verify(|_| ()).unwrap()[0].damage.is_none(), is_sound);
        let mut frames = 0;
        let walked = view.dump(0, |_| {
            frames += 1;
            true
        });
        walked.unwrap();
        assert_eq!(frames, RECORDS + usize::from(!is_sound));
    }
}

#[test]
fn a_batch_may_be_completed_between_any_two_reads() {
    let whole = with_batch_before_zeros();
    for reads in 0..30 {
        let (disk, mut begun) = (crashed(), whole.clone());
        begun[PAGE_BYTES..].fill(0);
        disk.set_content(&segment(0), begun);
        let (view, same, whole) = (view(&disk), disk.clone(), whole.clone());
        after_reads(
            &disk,
            reads,
            Box::new(move || same.set_content(&segment(0), whole)),
        );
        assert_eq!(view.verify(|_| ()).unwrap()[0].damage, None, "{reads}");
    }
}

#[test]
fn a_frame_that_is_torn_in_one_read_is_no_damage() {
    let disk = crashed();
    disk.flip_bit(&first_file(), 4200 * 8);
    // The checkpoint, the state, and each listed file once: as many reads as the folder has files, and one more.
    let reads = disk.list(&journal_folder()).unwrap().len() + 1;
    let same = disk.clone();
    after_reads(
        &disk,
        reads,
        Box::new(move || same.flip_bit(&first_file(), 4200 * 8)),
    );
    let view = view(&disk);
    assert_eq!((records(&view), view.problem()), (RECORDS, None));
}

#[test]
fn files_may_be_used_again_or_deleted_between_any_two_reads() {
    for (reads, closes) in (0..20).flat_map(|reads| [(reads, false), (reads, true)]) {
        let disk = SimDisk::new();
        let node = Node::start(&disk, tiny()).unwrap();
        let logs = node.enrolled(2);
        let _stays_open = logs[0].clone();
        (0..5).for_each(|value| node.append_to_all(&logs, &[value; 50]));
        let go_on = move || {
            (0..20).for_each(|value| node.append_to_all(&logs[1..], &[value; 70]));
            if closes {
                assert!(node.journal.close().unwrap());
            }
        };
        after_reads(&disk, reads, Box::new(go_on));
        let view = view(&disk);
        assert_eq!((records(&view), view.problem()), (7, None), "{reads}");
    }
}
