//! The judge must refuse directories that are wrong in ways that no checksum shows.

use uringlog::units::usize_of;

use super::case;
use super::history::directory;
use super::image::Image;
use super::model::{CONSUMED, Fate, Model};
use crate::support::batch::sealed;

fn check(expected: &str, plant: impl FnOnce(&mut Image, &mut Model)) {
    let directory = directory("stopped");
    let mut image = directory.image.clone();
    let mut model = directory.model.clone();
    plant(&mut image, &mut model);
    let fault = case::control(&image, &model, "plain-file").expect_err("the judge refuses it");
    assert!(fault.lines().next().is_some_and(|line| line.contains(expected)), "{fault}");
}

#[test]
fn a_changed_record_with_the_right_checksum_is_found() {
    check("this was never written", |image, _| {
        let file = image.file("timed-0/00000000000000000024.log");
        let size = usize_of(file.batches()[0].1.size.0);
        file.flip(size - 2, 0);
        let batch = sealed(file.head[..size].to_vec());
        file.head[..size].copy_from_slice(&batch);
    });
}

#[test]
fn a_missing_segment_is_found() {
    check("24 is missing", |image, _| {
        image.files.retain(|path, _| !path.starts_with("timed-0/00000000000000000024."));
    });
}

#[test]
fn an_aborted_record_that_shows_is_found() {
    check("0 shows and is Aborted", |_, model| model.topic("ledger").records[0].1 = Fate::Aborted);
}

#[test]
fn a_deleted_record_that_shows_is_found() {
    check("starts at 11, not at 12", |_, model| {
        let topic = model.topic(CONSUMED);
        topic.start = 12;
        topic.retained_from = 12;
    });
}

#[test]
fn a_wrong_committed_offset_is_found() {
    check("auditors is at 14, not at 15", |_, model| model.commits[1].offset += 1);
}
