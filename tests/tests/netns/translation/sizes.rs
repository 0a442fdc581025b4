//! Traffic that is cheaper in VXLAN stays there.

use overlay_lab::over_v4;
use overlay_tests::{support::v4, transfer::Pair};

use super::{MIB, connect, lab, received, router, wait_translated};

fn fetch(pair: &Pair, bytes: usize, times: usize) {
    for _ in 0..times {
        pair.transfer(1, [100, 0]).and_then(|_| pair.transfer(2, [0, bytes])).expect("intact");
    }
}

#[test]
fn short_connections_and_small_requests_stay_in_vxlan() {
    let lab = lab("transsizes", over_v4, "");
    let (router, open) = (&lab.underlay.netns, || connect(&lab, ("a", "b"), v4(2).into()));
    let pooled = open();
    wait_translated(&lab, &pooled, [0, 4 * MIB]);
    fetch(&pooled, 500, 64);
    let before = received(&lab);
    fetch(&pooled, 500, 100);
    let small_segments = received(&lab)[0] - before[0];

    let [single, reused] = [1, 2]
        .map(|responses| router::offers(router, || (0..20).for_each(|_| fetch(&open(), 100_000, responses))));
    assert_eq!((small_segments, single, reused), (0, 0, 20));
    wait_translated(&lab, &pooled, [0, 4 * MIB]);
}
