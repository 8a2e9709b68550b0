//! Requests: decoded, served by a broker, and served by one that started on damaged files.

use std::fs;
use std::path::Path;

use uringlog::config::AuthorizerConfig;
use uringlog::wire::fetch::FetchRequest;
use uringlog::wire::produce::ProduceFrame;
use uringlog::wire::share_fetch::ShareRequest;
use uringlog::wire::text::InvalidIds;
use uringlog::wire::versions::{self, ADVERTISED, ApiRange, api};
use uringlog::wire::{control, frame};

use super::damage::{self, Tree};
use super::dice::Dice;
use super::requests::{self, Known, request};
use super::runner::{PARSER_HEAP, Target};
use super::session::Session;
use super::{mutate, scratch};
use crate::counting;

/// With the limits of a [`Session`]; what its chores take meanwhile counts too.
pub const BROKER_HEAP: u64 = 32 << 20;

/// APIs that build on each other. A case dwells on one row, or deep states would be rare.
const THEMES: &[&[i16]] = &[
    &[api::PRODUCE, api::PRODUCE, api::FETCH, api::LIST_OFFSETS, api::INCREMENTAL_ALTER_CONFIGS],
    &[api::JOIN_GROUP, api::SYNC_GROUP, api::HEARTBEAT, api::OFFSET_COMMIT, api::LEAVE_GROUP],
    &[
        api::CONSUMER_GROUP_HEARTBEAT,
        api::CONSUMER_GROUP_HEARTBEAT,
        api::JOIN_GROUP,
        api::OFFSET_COMMIT,
    ],
    &[
        api::INIT_PRODUCER_ID,
        api::ADD_PARTITIONS_TO_TXN,
        api::ADD_OFFSETS_TO_TXN,
        api::PRODUCE,
        api::TXN_OFFSET_COMMIT,
        api::END_TXN,
    ],
    &[api::SHARE_GROUP_HEARTBEAT, api::PRODUCE, api::SHARE_FETCH, api::SHARE_ACKNOWLEDGE],
];

#[test]
fn frames() {
    let _alone = counting::alone();
    Target { name: "frames", slice: 60_000, long: 20_000_000, heap: PARSER_HEAP }.run(|case| {
        let range = case.dice.among(ADVERTISED);
        let valid = request(&mut case.dice, &Known::default(), range);
        case.mutants(&valid, mutate::bytes, |bytes| {
            frame::split(bytes.into()).is_ok_and(|(header, body)| match header.api_key {
                api::PRODUCE => {
                    ProduceFrame::walk(body, header.version, InvalidIds::Replace).is_ok()
                }
                api::FETCH => FetchRequest::decode(body, header.version).is_ok(),
                api::SHARE_FETCH | api::SHARE_ACKNOWLEDGE => {
                    ShareRequest::decode(&header, body, u64::MAX, InvalidIds::Replace).is_ok()
                }
                _ => control::decode(&header, body).is_ok(),
            })
        });
    });
}

/// Several frames with their sizes. The connection ends when its client has.
#[test]
fn streams() {
    let _alone = counting::alone();
    let directory = scratch();
    let session = Session::start(&mut Dice(1), directory.path(), &[]).expect("it starts");
    let one = [&[0, 0, 0, 11][..], &requests::header(api::API_VERSIONS, 0)].concat();
    Target { name: "streams", slice: 400, long: 10_000, heap: BROKER_HEAP }.run(|case| {
        let cut = case.dice.below(20);
        case.mutants(&one.repeat(3), mutate::bytes, |mutant| {
            let (first, second) = mutant.split_at(cut.min(mutant.len()));
            session.pour(first, second)
        });
    });
}

/// Whatever a broker has accepted, it stops cleanly and starts again.
#[test]
fn apis() {
    let _alone = counting::alone();
    Target { name: "apis", slice: 4_500, long: 200_000, heap: BROKER_HEAP }.run(|case| {
        let scratch = scratch();
        let theme = case.dice.pick(THEMES);
        let class = if case.dice.one_in(4) { AuthorizerConfig::CLASS } else { "" };
        let more = [
            format!("authorizer.class.name={class}"),
            "allow.everyone.if.no.acl.found=true".to_owned(),
        ];
        for count in [600, 150] {
            let started = Session::start(&mut case.dice, &scratch.path().join("data"), &more);
            let mut session = started.expect("it starts");
            for number in 0..count {
                if number % 50 == 0 {
                    session.prepare();
                }
                // What the broker answers must not shift the choices for later requests.
                let dice = &mut Dice(case.dice.roll());
                let range = choose(dice, theme);
                let mut bytes = request(dice, &session.known, range);
                if dice.one_in(10) {
                    mutate::bytes(dice, &mut bytes);
                }
                case.execute(&bytes, |_| session.ask(&bytes).is_some());
            }
            session.stop();
        }
    });
}

/// A broker refuses a damaged data directory, or serves.
#[test]
fn directories() {
    let _alone = counting::alone();
    Target { name: "directories", slice: 20, long: 600, heap: 2 * BROKER_HEAP }.run(|case| {
        let first = scratch();
        let mut valid = Tree::new();
        assert!(serve(Dice(case.dice.roll()), first.path(), 400));
        read(first.path(), Path::new(""), &mut valid);
        for _ in 0..20 {
            let mut dice = Dice(case.dice.roll());
            let mut tree = valid.clone();
            let copy = scratch();
            if dice.one_in(2) {
                tree.remove(Path::new(uringlog::format::clean_shutdown::FILE_NAME));
            }
            let told = damage::tree(&mut dice, &mut tree);
            for (path, bytes) in tree {
                let path = copy.path().join(path);
                fs::create_dir_all(path.parent().expect("in a folder")).expect("it is ours");
                fs::write(path, bytes).expect("it is ours");
            }
            case.execute(&told, |_| serve(dice, copy.path(), 60));
        }
    });
}

fn choose(dice: &mut Dice, theme: &[i16]) -> &'static ApiRange {
    match dice.one_in(2) {
        true => dice.among(ADVERTISED),
        false => versions::find(dice.pick(theme)).expect("it is served"),
    }
}

fn serve(mut dice: Dice, directory: &Path, requests: usize) -> bool {
    let Ok(mut session) = Session::start(&mut dice, directory, &[]) else { return false };
    session.prepare();
    for _ in 0..requests {
        let dice = &mut Dice(dice.roll());
        let theme = if dice.one_in(2) { THEMES[0] } else { dice.pick(THEMES) };
        let range = choose(dice, theme);
        if range.key != api::DELETE_TOPICS {
            session.ask(&request(dice, &session.known, range));
        }
    }
    true
}

fn read(root: &Path, folder: &Path, tree: &mut Tree) {
    for entry in fs::read_dir(root.join(folder)).expect("readable") {
        let path = folder.join(entry.expect("an entry").file_name());
        match root.join(&path) {
            whole if whole.is_dir() => read(root, &path, tree),
            whole => drop(tree.insert(path, fs::read(whole).expect("readable"))),
        }
    }
}

#[test]
fn a_transactional_id_that_fits_no_record_is_refused() {
    let _alone = counting::alone();
    for (low, length) in [(0x80, 32_767), (0x81, 32_768)] {
        let body = [&[low, 0x80, 2][..], &vec![b'x'; length], &[0; 5]].concat();
        let checked = uringlog::wire::guard::check_request(api::INIT_PRODUCER_ID, 2, &body);
        assert_eq!(checked.is_ok(), length == 32_767);
    }
}
