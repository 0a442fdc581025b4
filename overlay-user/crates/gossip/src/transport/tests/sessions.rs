//! Sessions without I/O: the handshake, address verification and replay protection.

use super::*;
use crate::transport::{
    layout, replay,
    session::{COOKIE_SECS, MAX_CHALLENGES, MAX_REPLIES, MAX_RTT},
};

const START: Duration = Duration::ZERO;

fn at(milliseconds: u64) -> Duration {
    Duration::from_millis(milliseconds)
}

#[test]
fn first_message_follows_a_three_way_handshake() {
    let (mut one, mut other) = (Node::new(1, security(1)), Node::new(2, security(1)));
    let message = message(60_000);
    let datagrams = one.send(START, &other, &message);
    assert_eq!(datagrams.len(), 1, "a hello");
    let (by_one, by_other) = deliver(START, &mut one, &mut other, datagrams);
    assert_eq!(other.messages, [message]);
    assert_eq!(by_one[..2].iter().chain(&by_other).map(Vec::len).collect::<Vec<_>>(), [78; 3]);
    assert!(by_one.iter().all(|datagram| datagram.len() <= layout::MAX_DATAGRAM));
    let datagrams = other.send(START, &one, b"back");
    assert_eq!(datagrams.len(), 2, "a ping and the message: no hello is needed");
    deliver(START, &mut other, &mut one, datagrams);
    assert_eq!(one.messages, [b"back"]);
}

#[test]
fn insecure_nodes_interoperate_only_with_each_other() {
    let (mut one, mut other) = (Node::new(1, Security::Insecure), Node::new(2, Security::Insecure));
    let datagrams = one.send(START, &other, &message(60_000));
    let (by_one, _) = deliver(START, &mut one, &mut other, datagrams);
    assert_eq!(other.messages, [message(60_000)]);
    let mut encrypted = Node::new(3, security(1));
    assert_eq!(encrypted.receive(START, one.address, &by_one), Vec::<Vec<u8>>::new());
    let snapshot = encrypted.counters.snapshot();
    assert_eq!((snapshot.malformed, snapshot.opened), (by_one.len() as u64, 0));
    let hello = encrypted.send(START, &one, b"x");
    assert_eq!(one.receive(START, encrypted.address, &hello), Vec::<Vec<u8>>::new());
    assert_eq!(one.counters.snapshot().malformed, 1);
}

#[test]
fn unknown_key_gets_no_reply() {
    let (mut one, mut other) = (Node::new(1, security(1)), Node::new(2, security(2)));
    let datagrams = one.send(START, &other, b"x");
    assert_eq!(other.receive(START, one.address, &datagrams), Vec::<Vec<u8>>::new());
    let snapshot = other.counters.snapshot();
    assert_eq!((snapshot.unknown_key, snapshot.received), (1, 1));
    assert_eq!(snapshot.unknown_key_last.map(|last| last.from), Some(one.address));
    let mut third = Node::new(3, security(1));
    assert_eq!(third.receive(START, one.address, &datagrams).len(), 1, "control");
}

#[test]
fn replayed_datagrams_are_rejected() {
    let (mut one, mut other) = pair();
    let datagrams = one.send(START, &other, &message(5000));
    let (by_one, _) = deliver(START, &mut one, &mut other, datagrams);
    assert_eq!(other.messages.len(), 1, "control");
    let before = other.counters.snapshot();
    assert_eq!(other.receive(START, one.address, &by_one), Vec::<Vec<u8>>::new());
    assert_eq!(other.messages.len(), 1);
    let after = other.counters.snapshot();
    assert_eq!(after.replayed - before.replayed, by_one.len() as u64);
    assert_eq!(after.opened, before.opened);
}

#[test]
fn early_copy_from_another_address_does_not_block_data() {
    let (mut one, mut other) = pair();
    let datagrams = one.send(START, &other, &message(5000));
    let before = other.counters.snapshot();
    let elsewhere = SocketAddr::from(([198, 51, 100, 1], 9));
    let replies = other.receive(START, elsewhere, &datagrams);
    assert!(replies.len() <= datagrams.len(), "no more than came");
    assert!(other.messages.is_empty());
    let after = other.counters.snapshot();
    assert_eq!(after.other_session - before.other_session, datagrams.len() as u64);
    deliver(START, &mut one, &mut other, datagrams);
    assert_eq!(other.messages.len(), 1, "the real one");
}

#[test]
fn early_copy_from_another_address_does_not_block_a_handshake() {
    let (mut one, mut other) = pair();
    let datagrams = one.send(START, &other, b"moved");
    one.address = SocketAddr::from(([198, 51, 100, 1], 9));
    let hello = other.receive(START, one.address, &datagrams);
    let response = one.receive(START, other.address, &hello);
    let elsewhere = SocketAddr::from(([198, 51, 100, 2], 9));
    let before = other.counters.snapshot().other_session;
    other.receive(START, elsewhere, &response);
    assert_eq!(other.counters.snapshot().other_session, before + 1, "its cookie went to another address");
    other.receive(START, one.address, &response);
    let datagrams = one.send(START, &other, b"here");
    deliver(START, &mut one, &mut other, datagrams);
    assert_eq!(other.messages, [b"here"], "the real one");
}

#[test]
fn replayed_hello_gets_one_reply_and_spares_the_rate_limit() {
    let (mut one, mut other) = (Node::new(1, security(1)), Node::new(2, security(1)));
    let hello = one.send(START, &other, b"x");
    let again = vec![hello[0].clone(); 2000];
    assert_eq!(other.receive(START, one.address, &again).len(), 1);
    assert_eq!(other.counters.snapshot().replayed, again.len() as u64 - 1);
    let hello = one.send(at(200), &other, b"x");
    assert_eq!(other.receive(at(200), one.address, &hello).len(), 1, "control");
}

#[test]
fn datagrams_for_an_earlier_session_are_rejected() {
    let (mut one, mut other) = (Node::new(1, security(1)), Node::new(2, security(1)));
    let hello = one.send(START, &other, b"secret");
    let (recorded, _) = deliver(START, &mut one, &mut other, hello);
    assert_eq!(other.messages, [b"secret"], "control");
    other.messages.clear();
    other.reopen(security(1));
    for seconds in [0, 1, 10, 1000] {
        let replies = other.receive(at(seconds * 1000), one.address, &recorded);
        // The hello gets a reply and the other session's data gets a challenge, but no peer receives them.
        assert!(replies.len() <= 2, "{}", replies.len());
    }
    assert_eq!(other.messages, Vec::<Vec<u8>>::new());
    assert_eq!(other.core.size().0, (0, 0, 0), "no session is established");
}

#[test]
fn replay_cannot_restore_an_evicted_session() {
    let (mut one, mut other) = (Node::new(1, security(1)), Node::new(2, security(1)));
    let hello = one.send(START, &other, b"secret");
    let (recorded, _) = deliver(START, &mut one, &mut other, hello);
    for number in 0..crate::transport::peers::MAX_PEERS {
        let mut third = Node::new(3, security(1));
        third.address.set_port(number as u16 + 1);
        let now = at(10_000 + 5 * number as u64);
        let datagrams = third.send(now, &other, b"third");
        deliver(now, &mut third, &mut other, datagrams);
    }
    let later = at(20_000);
    other.messages.clear();
    other.receive(later, one.address, &recorded);
    assert_eq!(other.messages, Vec::<Vec<u8>>::new());
    let datagrams = one.send(later, &other, b"again");
    deliver(later, &mut one, &mut other, datagrams);
    let datagrams = one.send(at(21_000), &other, b"and again");
    deliver(at(21_000), &mut one, &mut other, datagrams);
    assert_eq!(other.messages, [b"and again"], "control: the peer itself comes back");
}

#[test]
fn a_peer_learns_that_the_socket_was_opened_again() {
    let (mut one, mut other) = pair();
    other.reopen(security(1));
    let datagrams = one.send(START, &other, &message(60_000));
    let (_, by_other) = deliver(START, &mut one, &mut other, datagrams);
    assert_eq!(by_other.len(), 2, "one hello and one confirmation for some fifty datagrams");
    assert_eq!(other.messages, Vec::<Vec<u8>>::new());
    let datagrams = one.send(START, &other, b"now");
    deliver(START, &mut one, &mut other, datagrams);
    assert_eq!(other.messages, [b"now"]);
}

#[test]
fn session_at_a_new_address_is_verified_again() {
    let (mut one, mut other) = pair();
    let datagrams = one.send(START, &other, b"moved");
    let moved = SocketAddr::from(([198, 51, 100, 1], 9));
    let replies = other.receive(START, moved, &datagrams);
    assert_eq!(other.messages, Vec::<Vec<u8>>::new());
    assert_eq!(replies.len(), 1, "a hello");
    one.address = moved;
    let responses = one.receive(START, other.address, &replies);
    deliver(START, &mut one, &mut other, responses);
    let datagrams = one.send(START, &other, b"moved");
    deliver(START, &mut one, &mut other, datagrams);
    assert_eq!(other.messages, [b"moved"]);
}

#[test]
fn order_matters_only_beyond_the_window() {
    let (mut one, mut other) = pair();
    let mut early = one.send(START, &other, b"early");
    let late: Vec<_> = (0..replay::WINDOW_SIZE - 10).flat_map(|_| one.send(START, &other, b"late")).collect();
    other.receive(START, one.address, &late);
    let taken = other.messages.len() as u64;
    assert_eq!(taken, replay::WINDOW_SIZE - 10);
    other.receive(START, one.address, &early);
    assert_eq!(other.messages.len() as u64, taken + 1, "within");
    early = one.send(START, &other, b"early");
    let late: Vec<_> = (0..replay::WINDOW_SIZE + 10).flat_map(|_| one.send(START, &other, b"late")).collect();
    other.receive(START, one.address, &late);
    let taken = other.messages.len();
    other.receive(START, one.address, &early);
    assert_eq!(other.messages.len(), taken, "beyond");
}

#[test]
fn lost_fragment_affects_only_its_message() {
    let (mut one, mut other) = pair();
    let lost = one.send(START, &other, &message(5000));
    let whole = one.send(START, &other, &message(3000));
    let mixed: Vec<_> =
        lost[1..4].iter().zip(&whole).flat_map(|(lost, whole)| [lost, whole, whole]).collect();
    let mixed: Vec<_> = mixed.into_iter().cloned().collect();
    assert_eq!(whole.len(), 3);
    other.receive(START, one.address, &mixed);
    assert_eq!(other.messages, [message(3000)]);
    assert_eq!(other.counters.snapshot().replayed, 3, "the duplicates");
    let long = at(60_000);
    let datagrams = one.send(long, &other, &message(3000));
    other.receive(long, one.address, &datagrams);
    assert!(other.counters.snapshot().unfinished > 0, "the rest of the first expired");
}

#[test]
fn keys_change_while_messages_flow() {
    let (rings, mut nodes) = {
        let rings = [shared(1), shared(1)];
        let node = |number: u8, ring: &SharedRing| Node::new(number, Security::Ring(ring.clone()));
        (rings.clone(), [node(1, &rings[0]), node(2, &rings[1])])
    };
    let mut exchange = |what: &str| {
        let [one, other] = &mut nodes;
        for _ in 0..3 {
            let datagrams = one.send(START, other, &message(3000));
            deliver(START, one, other, datagrams);
            let datagrams = other.send(START, one, &message(3000));
            deliver(START, other, one, datagrams);
        }
        let taken = (one.messages.len(), other.messages.len());
        one.messages.clear();
        other.messages.clear();
        assert_eq!(taken, (3, 3), "{what}");
    };
    exchange("before");
    for ring in &rings {
        ring.install(key(2)).expect("room");
        exchange("installed");
    }
    for ring in &rings {
        ring.use_key(key(2).id()).expect("there");
        exchange("used");
    }
    for ring in &rings {
        ring.remove(key(1).id()).expect("not in use");
        exchange("removed");
    }
    let former = Node::new(3, security(1)).send(START, &nodes[0], b"x");
    nodes[0].receive(START, SocketAddr::from(([192, 0, 2, 3], 1)), &former);
    assert_eq!(nodes[0].counters.snapshot().unknown_key, 1, "the removed key is rejected");
}

#[test]
fn rtt_is_measured() {
    let (mut one, mut other) = pair();
    let ping = one.send(at(5000), &other, b"x");
    let pong = other.receive(at(5020), one.address, &ping);
    assert_eq!(pong.len(), 1);
    one.receive(at(5030), other.address, &pong);
    assert_eq!(one.rtt, Some(at(30)));
    assert_eq!(one.send(at(5999), &other, b"x").len(), 1, "no ping so soon");
}

#[test]
fn reflected_and_redirected_datagrams_are_rejected() {
    let (mut one, mut other) = pair();
    let datagrams = one.send(START, &other, b"x");
    one.receive(START, other.address, &datagrams);
    assert_eq!(one.counters.snapshot().replayed, datagrams.len() as u64);
    let mut third = Node::new(3, security(1));
    third.receive(START, one.address, &datagrams);
    assert_eq!(third.counters.snapshot().other_session, datagrams.len() as u64);
    assert!(one.messages.is_empty() && third.messages.is_empty());
    other.receive(START, one.address, &datagrams);
    assert_eq!(other.messages, [b"x"], "control");
}

#[test]
fn hellos_to_a_silent_peer_are_rate_limited() {
    let (mut one, other) = (Node::new(1, security(1)), Node::new(2, security(1)));
    let hellos: usize = (0..1000).map(|time| one.send(at(time), &other, b"x").len()).sum();
    assert_eq!(hellos, 5, "in a second");
    assert_eq!(one.counters.snapshot().unsent, 999, "the last one waits");
    assert_eq!(one.send(START, &other, &[]).len(), 0);
    assert_eq!(one.send(START, &other, &message(64 * 1024 + 1)).len(), 0);
    assert_eq!(one.counters.snapshot().unsent, 1001);
}

#[test]
fn a_late_reply_completes_no_handshake_and_measures_no_rtt() {
    for (late, messages) in [(0, 1), (1, 0)] {
        let (mut one, mut other) = (Node::new(1, security(1)), Node::new(2, security(1)));
        let hello = one.send(START, &other, b"x");
        let reply = other.receive(START, one.address, &hello);
        let rest = one.receive(START, other.address, &reply);
        other.receive(at(2000 * COOKIE_SECS - 1 + late), one.address, &rest);
        assert_eq!(other.messages.len(), messages);

        let (mut one, mut other) = pair();
        let ping = one.send(START, &other, b"x");
        let pong = other.receive(START, one.address, &ping);
        one.receive(MAX_RTT + at(late), other.address, &pong);
        assert_eq!(one.rtt.iter().count(), messages);
    }
}

#[test]
fn replies_and_challenges_are_rate_limited() {
    let (mut one, mut other) = pair();
    let data = one.send(START, &other, &message(100));
    other.reopen(security(1));
    let from = |number: u32| SocketAddr::from(([192, 0, 2, 9], number as u16));
    for now in [at(1000), at(2000)] {
        let challenges = (0..=MAX_CHALLENGES).flat_map(|number| other.receive(now, from(number), &data));
        assert_eq!(challenges.count(), MAX_CHALLENGES as usize);
        let hellos = (0..=MAX_REPLIES).flat_map(|number| one.core.send(now, from(number), b"x"));
        assert_eq!(other.receive(now, from(0), &hellos.collect::<Vec<_>>()).len(), MAX_REPLIES as usize);
    }
}
