//! Group ids and transactional ids that are not UTF-8, with and without an authorizer.

use uringlog::wire::versions::api;

use crate::security::acls::authorizing;
use crate::support::client::{Outcome, frame};
use crate::support::process::Launch;

#[test]
fn only_an_authorizer_refuses_ids_that_are_not_utf_8() {
    // So many bytes after the request's end send it to the thread for large requests.
    let large = [&b"\0\x02g\xff"[..], &vec![0; 200_000]].concat();
    let requests = [
        frame(api::FIND_COORDINATOR, 0, false, b"\0\x02g\xff"),
        frame(api::FIND_COORDINATOR, 0, false, &large),
        frame(api::PRODUCE, 3, false, b"\0\x02t\xff\0\x01\0\0\0\x64\0\0\0\0"),
        frame(api::SHARE_ACKNOWLEDGE, 1, true, b"\x03g\xff\x02m\0\0\0\0\x01\0"),
    ];
    for has_authorizer in [false, true] {
        let launch = Launch::new("uring");
        let launch = if has_authorizer { authorizing(launch) } else { launch };
        let broker = launch.start();
        for (number, request) in requests.iter().enumerate() {
            let is_closed = broker.connect().outcome(request) == Outcome::Closed;
            assert_eq!(is_closed, has_authorizer, "request {number}");
        }
    }
}
