use bytemuck::Zeroable as _;

use super::*;
use crate::tcp;

const GSO: u32 = 60_000;

/// One node's side of a flow.
struct Side {
    flow: BulkFlow,
    connection: Translation,
    seq: u32,
    /// How far the other side has sent, on either path.
    ack: u32,
}

impl Side {
    fn new(seq: u32, ack: u32) -> Self {
        let mut flow = BulkFlow::zeroed();
        flow.open(seq, Millis(1));
        Self { flow, connection: Translation::zeroed(), seq, ack }
    }

    fn segment(&self, seq: u32, len: u32) -> Segment {
        Segment { seq, ack: self.ack, len, flags: tcp::ACK, header_len: 32, ..Segment::default() }
    }

    fn send(&mut self, len: u32, now: u32) -> (Sending, Segment) {
        let segment = self.segment(self.seq, len);
        self.seq = segment.end();
        self.flow.refresh(&segment, Millis(now));
        (self.connection.send(&mut self.flow, &segment, len == GSO, Millis(now)), segment)
    }

    fn repeat(&mut self, lost: &Segment, now: u32) -> Sending {
        self.connection.send(&mut self.flow, lost, false, Millis(now))
    }

    fn receive(&mut self, segment: &Segment, now: u32) -> Receiving {
        self.connection.receive(segment, Millis(now))
    }
}

/// Two sides whose sequence numbers are about to wrap, after the offer and its acceptance.
fn agreed() -> [Side; 2] {
    let (mut a, mut b) = (Side::new(u32::MAX - GSO, 7), Side::new(7, u32::MAX - GSO));
    let (key, frame, now) = (FlowKey::zeroed(), Frame::zeroed(), Millis(1));
    a.connection.offer(&key, &frame, 0, &a.segment(a.seq, 0), now);
    b.connection.invite(&key, &frame, a.connection.segment(Message::Offer).seq, now);
    assert!(b.connection.accept(&frame, 0, &b.segment(b.seq, 0), now));
    a.connection.agree(&frame, b.connection.segment(Message::Accept).seq, now);
    assert_eq!(a.send(GSO, 1).0, Sending::Post(Message::Syn));
    [a, b]
}

/// Passes a message and its replies through a middlebox, and returns what becomes of the last.
fn exchange(
    sides: &mut [Side; 2],
    mut message: Message,
    now: u32,
    change: impl Fn(&mut Segment),
) -> Receiving {
    let [mut from, mut to] = sides.each_mut();
    loop {
        let mut segment = from.connection.segment(message);
        change(&mut segment);
        match to.receive(&segment, now) {
            Receiving::Reply(reply) => (message, from, to) = (reply, to, from),
            last @ (Receiving::Deliver | Receiving::Consume | Receiving::End(_) | Receiving::Stray) => {
                return last;
            }
        }
    }
}

fn established() -> [Side; 2] {
    let mut sides = agreed();
    assert_eq!(exchange(&mut sides, Message::Syn, 1, |_| {}), Receiving::Consume);
    sides
}

#[test]
fn a_flow_is_offered_after_the_threshold_and_backs_off() {
    let Side { mut flow, seq, .. } = Side::new(u32::MAX - 9, 0);
    let half =
        |index: u32| Segment { seq: seq.wrapping_add(index << 17), len: 1 << 17, ..Segment::default() };
    assert!(
        !flow.send(&half(0), Millis(1)) && !flow.send(&half(0), Millis(1)) && flow.send(&half(1), Millis(1))
    );
    let mut now = 1;
    for seconds in [1, 2, 4, 8, 16, 32, 64, 64] {
        flow.backoff.fail(Millis(now));
        flow.backoff.fail(Millis(now + 1));
        now += seconds * 1000;
        assert!(!flow.send(&half(1), Millis(now - 1)) && flow.send(&half(1), Millis(now)), "{seconds} s");
    }
    flow.backoff.fail(Millis(now + 61_000));
    assert!(!flow.backoff.is_waiting(Millis(now + 62_000)), "old failures are forgotten");
}

#[test]
fn a_middlebox_that_rewrites_any_message_fails_the_handshake() {
    let changes: [fn(&mut Segment); 5] = [
        |segment| segment.seq ^= 1,
        |segment| segment.ack ^= 1,
        |segment| segment.window = 1000,
        |segment| segment.options &= !0xff,
        |segment| segment.options = if segment.flags & tcp::SYN == 0 { 0x0101_0101 } else { segment.options },
    ];
    for change in changes {
        assert_eq!(exchange(&mut agreed(), Message::Syn, 1, change), Receiving::End(Ending::Rewritten));
    }
    let clamp = |segment: &mut Segment| segment.options ^= u64::from(segment.flags & tcp::SYN) << 32;
    assert_eq!(exchange(&mut agreed(), Message::Syn, 1, clamp), Receiving::Consume, "the MSS may change");
}

#[test]
fn segments_are_translated_only_while_the_other_node_is_heard() {
    let mut sides = established();
    let (sending, data) = sides[0].send(GSO, 100);
    assert_eq!((sending, sides[1].receive(&data, 100)), (Sending::Translate, Receiving::Deliver));
    assert_eq!(sides[0].send(10, 200).0, Sending::Tunnel);
    assert_eq!(sides[0].send(GSO, 200).0, Sending::Post(Message::Ping));
    assert_eq!(sides[0].send(GSO, 200).0, Sending::Tunnel);
    assert_eq!(sides[0].connection.timeout(Millis(1201)), Some(Ending::Stalled));
    exchange(&mut sides, Message::Ping, 500, |_| {});
    assert_eq!(sides[0].send(GSO, 900).0, Sending::Translate, "the lease includes the round-trip time");
    assert_eq!(
        [10_500, 10_501].map(|now| sides[0].connection.timeout(Millis(now))),
        [None, Some(Ending::Finished)]
    );
}

#[test]
fn a_firewall_sees_data_before_its_acknowledgement() {
    let mut sides = established();
    sides[1].ack = sides[0].seq;
    assert_eq!(sides[1].send(0, 2).0, Sending::Post(Message::Ping));
    assert_eq!(sides[1].send(9, 2).0, Sending::Post(Message::Pong));
    exchange(&mut sides, Message::Pong, 2, |_| {});
    assert_eq!(sides[1].send(0, 2).0, Sending::Translate);
}

#[test]
fn selective_acknowledgements_use_vxlan() {
    let [mut side, _] = established();
    let sent =
        [32, 44].map(|header_len| side.repeat(&Segment { header_len, ..side.segment(side.seq, 0) }, 2));
    assert_eq!(sent, [Sending::Translate, Sending::Tunnel]);
}

#[test]
fn an_ignored_offer_does_not_hide_an_earlier_failure() {
    let mut path = Path::WORKING;
    for earlier in [Ending::Blocked, Ending::Comparing] {
        let endings = [Ending::NotAccepted, earlier, Ending::NotAccepted, Ending::Finished].map(|ending| {
            path.end(ending, Millis(1));
            path.ending()
        });
        assert_eq!(endings, [Ending::NotAccepted, earlier, earlier, Ending::Finished]);
    }
}

#[test]
fn a_timeout_ends_a_connection_only_if_the_path_has_lost_the_data() {
    for has_arrived in [true, false] {
        let mut sides = established();
        let (_, data) = sides[0].send(GSO, 2);
        if has_arrived {
            sides[1].receive(&data, 2);
        }
        let sent = [152, 153, 154].map(|now| sides[0].repeat(&data, now));
        assert_eq!(sent, [Sending::Tunnel, Sending::Post(Message::Ping), Sending::Tunnel]);
        assert_eq!(sides[0].connection.timeout(Millis(1154)), Some(Ending::Stalled));
        let has_stalled = exchange(&mut sides, Message::Ping, 155, |_| {}) == Receiving::End(Ending::Stalled);
        assert_eq!(
            (has_stalled, sides[0].send(GSO, 156).0 == Sending::Translate),
            (!has_arrived, has_arrived)
        );
    }
}

#[test]
fn more_losses_than_in_vxlan_end_a_connection() {
    for (vxlan_packets, per_loss, expected) in
        [(5, 100, Some(Ending::Comparing)), (1000, 100, Some(Ending::Lossy)), (1000, 10, None)]
    {
        let [mut sender, _] = established();
        for index in 1..vxlan_packets {
            let segment = sender.segment(index * GSO, GSO);
            sender.flow.send(&segment, Millis(1));
            if index % per_loss == 0 {
                sender.flow.send(&Segment { len: 1400, ..segment }, Millis(1));
            }
        }
        let end = (0..64).find_map(|_| {
            let [lost, also_lost, ..] = [(); 10].map(|()| sender.send(GSO, 2).1);
            [lost, also_lost]
                .map(|lost| sender.repeat(&lost, 2))
                .into_iter()
                .find(|sent| *sent != Sending::Tunnel)
        });
        assert_eq!(end, expected.map(Sending::End), "{vxlan_packets} packets, {per_loss} per loss");
    }
}

#[test]
fn an_application_that_slows_down_keeps_its_connection() {
    let mut sides = agreed();
    (1..900).for_each(|now| _ = sides[0].send(GSO, now));
    exchange(&mut sides, Message::Syn, 900, |_| {});
    for now in (900..5000).step_by(70) {
        exchange(&mut sides, Message::Ping, now, |_| {});
        let (sending, last) = sides[0].send(500, now);
        assert_eq!([sending, sides[0].repeat(&last, now)], [Sending::Translate, Sending::Tunnel]);
    }
}

#[test]
fn only_three_failures_in_a_row_delay_other_flows() {
    use Ending::{Comparing, Finished, NotAccepted, Stalled, TableFull};
    let admits = |has_worked: bool, endings: &[Ending]| {
        let mut path = Path::WORKING;
        if has_worked {
            path.establish();
        }
        for ending in endings {
            path.end(*ending, Millis(1));
        }
        path.admits(Millis(2))
    };
    assert!(admits(true, &[Stalled; 2]) && !admits(true, &[Stalled; 3]));
    assert!(admits(true, &[Stalled, Stalled, Finished, Stalled, Stalled]));
    assert!(admits(true, &[NotAccepted; 3]) && !admits(false, &[NotAccepted; 3]));
    assert!(admits(true, &[Comparing; 3]) && admits(true, &[TableFull; 3]));
}

#[test]
fn a_poll_times_a_ping_until_the_connection_is_idle() {
    let [Side { mut connection, .. }, _] = established();
    assert_eq!(connection.poll(Millis(2), Micros::at(2_000_000)), Receiving::Reply(Message::Ping));
    assert_eq!(connection.delay(), None);
    for nanos in [2_300_000, 9_000_000] {
        connection.time_pong(Micros::at(nanos));
        assert_eq!(connection.delay().map(|delay| delay.as_micros()), Some(300));
    }
    assert_eq!(connection.poll(Millis(10_002), Micros::at(0)), Receiving::End(Ending::Finished));
}

#[test]
fn a_container_gets_no_reset_and_nothing_of_another_connection() {
    let mut sides = established();
    let (_, data) = sides[0].send(GSO, 2);
    for flags in [tcp::RST, tcp::FIN | tcp::ACK] {
        assert_eq!(sides[1].receive(&Segment { flags, ..data }, 2), Receiving::End(Ending::Rejected));
    }
    for other in [Segment { seq: 1 << 31, ..data }, Segment { ack: 1 << 31, ..data }] {
        assert_eq!(sides[1].receive(&other, 2), Receiving::Stray);
    }
    assert_eq!(agreed()[1].receive(&data, 2), Receiving::Stray, "before the handshake");

    assert!(sides[0].connection.close(Ending::Lossy, Millis(3)));
    assert_eq!(exchange(&mut sides, Message::Reset, 3, |_| {}), Receiving::End(Ending::Lossy));
    sides[1].connection.close(Ending::Lossy, Millis(3));
    assert_eq!([400, 600].map(|now| sides[1].receive(&data, now)), [Receiving::Deliver, Receiving::Stray]);
    assert_eq!(
        [1003, 1004].map(|now| sides[1].connection.is_expired(Millis(1000), Millis(now))),
        [false, true]
    );
}
