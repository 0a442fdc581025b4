//! The state of the way to one VTEP: whether packets get through, and how long they may be.
//!
//! Pure. Packets of several lengths are sent at a time, a round; the longest that came back says how much it carries. A
//! way that drops what is too long without a word (RFC 2923 section 2.1) is told from one that drops everything: there
//! the shortest comes back.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use super::sums::Sums;

/// The shortest packet that is sent, in bytes. What does not carry that carries no IPv4 (RFC 791 section 3.1).
const SHORTEST: u16 = 68;
/// How many lengths between two are tried in a round.
const STEPS: u16 = 12;
/// From a round to the next, while something is being found out.
const SOON: Duration = Duration::from_millis(400);
/// The same where nothing is.
const LATER: Duration = Duration::from_secs(10);
/// The same where it is not known whether the other node sends probes back at all.
const RARELY: Duration = Duration::from_mins(10);
/// In so many rounds one after the other a length must fail that has passed before: a packet may be lost.
const DOUBTS: u32 = 3;
/// After so many rounds without any answer a way is blocked.
const SILENT: u32 = 8;

/// Ways that are probed at once. Answers from thousands would overflow the socket, and count as lost.
const AT_ONCE: usize = 64;

/// A kind of packet that tests a way.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum Packet {
    /// A frame whose inner packet is that long.
    Long(u16),
    /// A datagram whose checksum is left to the network card.
    Summed,
}

/// What to measure on a way.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Wanted {
    /// The longest inner packet that the device and the route take.
    pub length: u16,
    /// Whether the other node is known to send probes back: those of earlier versions do not.
    pub is_sure: bool,
    /// Whether checksums are looked at, too: a network card may compute them, and the other node sends them back.
    pub is_summed: bool,
}

/// The result for a way.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Found {
    /// The longest inner packet that it carries; none while that is not known.
    pub carries: Option<u16>,
    /// Whether nothing comes back by it.
    pub is_blocked: bool,
    /// Whether the checksums that a network card computes inside a tunnel arrive wrong.
    pub spoils_sums: bool,
}

/// The measurement of a way.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Way {
    /// The longest inner packet that the device and the route take.
    wanted: u16,
    is_sure: bool,
    is_summed: bool,
    sums: Sums,
    /// The longest that goes through, once that is known to the byte.
    carries: Option<u16>,
    /// The longest that came back, once one has.
    passes: Option<u16>,
    /// The shortest that does not come back.
    fails: u16,
    /// The lengths sent in the last round.
    sent: BTreeSet<u16>,
    /// What came back since.
    came: BTreeSet<u16>,
    /// How many rounds running the longest has not come back, though others have.
    doubts: u32,
    /// How many rounds running nothing has.
    silent: u32,
    /// When the last round began, and when the next is due.
    began: Duration,
    due: Duration,
    /// Whether it is to be seen what came of the last round.
    is_open: bool,
    /// Whether somebody waits for an answer.
    is_hurried: bool,
    /// How many packets have come back.
    answers: u64,
}

impl Way {
    /// A way that nothing is known of but what the device and the route take.
    pub(super) fn new(Wanted { length: wanted, is_sure, is_summed }: Wanted) -> Self {
        Self {
            wanted,
            is_sure,
            is_summed,
            sums: Sums::default(),
            carries: None,
            passes: None,
            fails: wanted.saturating_add(1),
            sent: BTreeSet::new(),
            came: BTreeSet::new(),
            doubts: 0,
            silent: 0,
            began: Duration::ZERO,
            due: Duration::ZERO,
            is_open: false,
            is_hurried: false,
            answers: 0,
        }
    }

    /// The device or the route take another length now.
    pub(super) fn want(&mut self, wanted: Wanted) {
        (self.is_sure, self.is_summed) = (wanted.is_sure, wanted.is_summed);
        if wanted.length != self.wanted {
            *self = Self { silent: self.silent, answers: self.answers, ..Self::new(wanted) };
        }
    }

    fn found(&self) -> Found {
        Found {
            carries: self.carries,
            is_blocked: self.is_blocked(),
            spoils_sums: self.is_summed && self.sums.are_spoiled(),
        }
    }

    fn is_blocked(&self) -> bool {
        self.silent >= SILENT && (self.is_sure || self.answers > 0)
    }

    /// A packet of that length came back.
    pub(super) fn answered(&mut self, length: u16) {
        self.came.insert(length);
        self.answers += 1;
        if self.is_blocked() || self.passes.is_none_or(|passes| length > passes) {
            // That is news, which need not wait.
            self.due = self.due.min(self.began + SOON);
        }
    }

    /// Has packets sent at once.
    pub(super) fn hurry(&mut self) {
        self.is_hurried = true;
    }

    /// What to send now, by the length of the inner packet; nothing where no round is due.
    pub(super) fn round(&mut self, now: Duration) -> BTreeSet<u16> {
        if self.is_open && now >= self.began + SOON {
            self.is_open = false;
            self.judge();
            let is_sure = self.is_found() && self.doubts == 0 && self.silent == 0;
            if is_sure {
                self.carries = self.passes;
            }
            self.due = match self.silent {
                _ if is_sure && !self.sums.are_in_doubt() || self.is_blocked() => self.began + LATER,
                SILENT.. => self.began + RARELY,
                _ => now,
            };
        }
        let is_hurried = std::mem::take(&mut self.is_hurried);
        if self.is_open && is_hurried {
            return [SHORTEST.min(self.wanted)].into();
        }
        if self.is_open || now < self.due && !is_hurried {
            return BTreeSet::new();
        }
        (self.began, self.is_open) = (now, true);
        self.sent = [SHORTEST.min(self.wanted), self.wanted].into();
        self.sent.extend(self.passes);
        if let Some(passes) = self.passes.filter(|_| !self.is_found()) {
            let between = u32::from(self.fails - passes);
            let steps = 1..=u32::from(STEPS);
            self.sent.extend(steps.map(|step| passes + (between * step / u32::from(STEPS + 1)) as u16));
        }
        self.sent.clone()
    }

    /// Whether it is known to the byte what goes through.
    fn is_found(&self) -> bool {
        self.passes.is_some_and(|passes| self.fails <= passes + 1 || passes == self.wanted)
    }

    /// Draws what follows from the last round.
    fn judge(&mut self) {
        let came = std::mem::take(&mut self.came);
        let Some(longest) = came.last().copied() else {
            self.silent += u32::from(!self.sent.is_empty());
            return;
        };
        self.silent = 0;
        if self.is_summed {
            self.sums.judge();
        }
        let lost = self.sent.iter().copied().find(|length| *length > longest);
        if self.passes.is_none_or(|passes| longest >= passes) {
            self.passes = Some(longest);
            // The way may have become wider than what has failed before.
            let before = Some(self.fails).filter(|fails| *fails > longest);
            self.fails = lost.into_iter().chain(before).min().unwrap_or(self.wanted.saturating_add(1));
            self.doubts = 0;
            return;
        }
        self.doubts += 1;
        if self.doubts >= DOUBTS {
            (self.passes, self.fails, self.doubts) = (Some(longest), lost.unwrap_or(self.wanted), 0);
        }
    }
}

/// The ways to all VTEPs of a kind of key.
#[derive(Clone, Debug)]
pub(super) struct Ways<K>(BTreeMap<K, Way>);

impl<K: Ord + Copy> Default for Ways<K> {
    fn default() -> Self {
        Self(BTreeMap::new())
    }
}

impl<K: Ord + Copy> Ways<K> {
    /// These are the ways, and what the device and the route take on each.
    pub(super) fn set(&mut self, wanted: &BTreeMap<K, Wanted>) {
        self.0.retain(|key, _| wanted.contains_key(key));
        for (key, wanted) in wanted {
            self.0.entry(*key).or_insert_with(|| Way::new(*wanted)).want(*wanted);
        }
    }

    /// The result for one of them.
    pub(super) fn found(&self, key: K) -> Found {
        self.0.get(&key).map_or_else(Found::default, Way::found)
    }

    /// Has packets sent on a way at once.
    pub(super) fn hurry(&mut self, key: K) {
        if let Some(way) = self.0.get_mut(&key) {
            way.hurry();
        }
    }

    /// How many packets have come back by a way.
    pub(super) fn answers(&self, key: K) -> Option<u64> {
        self.0.get(&key).map(|way| way.answers)
    }

    /// A packet came back.
    pub(super) fn answered(&mut self, key: K, packet: Packet) {
        match (self.0.get_mut(&key), packet) {
            (Some(way), Packet::Long(length)) => way.answered(length),
            (Some(way), Packet::Summed) => way.sums.answered(),
            (None, _) => {}
        }
    }

    /// What to send now.
    pub(super) fn round(&mut self, now: Duration) -> Vec<(K, Packet)> {
        let of_way = |(key, way): (&K, &mut Way)| {
            let lengths = way.round(now);
            let summed = (way.is_summed && !lengths.is_empty()).then_some(Packet::Summed);
            let key = *key;
            lengths.into_iter().map(Packet::Long).chain(summed).map(move |packet| (key, packet))
        };
        let is_running = |(_, way): &(&K, &mut Way)| way.is_open || way.is_hurried;
        let due = self.0.iter_mut().filter(|entry| is_running(entry) || entry.1.due <= now);
        let (running, mut waiting): (Vec<_>, Vec<_>) = due.partition(is_running);
        waiting.sort_by_key(|(_, way)| way.due);
        waiting.truncate(AT_ONCE.saturating_sub(running.len()));
        running.into_iter().chain(waiting).flat_map(of_way).collect()
    }

    /// The results for all of them.
    pub(super) fn all_found(&self) -> BTreeMap<K, Found> {
        self.0.iter().map(|(key, way)| (*key, way.found())).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sure(length: u16) -> Wanted {
        Wanted { length, is_sure: true, is_summed: false }
    }

    #[test]
    fn thousands_of_ways_are_probed_in_turns() {
        let mut ways = Ways::default();
        ways.set(&(0..2000).map(|key| (key, sure(1450))).collect());
        for step in 0..200 {
            let sent = ways.round(Duration::from_millis(step * 100));
            assert!(sent.len() <= 2 * AT_ONCE, "{} probes at once", sent.len());
            for (key, packet) in sent {
                ways.answered(key, packet);
            }
        }
        assert!(ways.all_found().values().all(|found| found.carries == Some(1450)));
    }

    /// Lets a way be asked for some seconds, where packets up to a length come back, but for every so manieth.
    fn ask(way: &mut Way, from: u64, seconds: u64, carried: u16, lost: usize) -> usize {
        let mut sent = 0;
        for step in 0..seconds * 10 {
            for length in way.round(Duration::from_millis(from * 1000 + step * 100)) {
                sent += 1;
                if length <= carried && sent % lost != 0 {
                    way.answered(length);
                }
            }
        }
        sent
    }

    #[test]
    fn how_much_a_way_carries_is_found_to_the_byte() {
        for carried in [68, 576, 1280, 1350, 1401, 1449, 1450] {
            let mut way = Way::new(sure(1450));
            ask(&mut way, 0, 3, carried, usize::MAX);
            assert_eq!((way.carries, way.is_blocked()), (Some(carried), false), "{carried}");
            assert!(ask(&mut way, 3, 60, carried, usize::MAX) <= 3 * 7, "then it is quiet");
        }
    }

    #[test]
    fn a_way_that_changes_is_followed_and_a_lost_packet_changes_nothing() {
        let mut way = Way::new(sure(1450));
        ask(&mut way, 0, 60, 1450, 3);
        assert_eq!(way.carries, Some(1450));
        ask(&mut way, 60, 20, 1350, usize::MAX);
        assert_eq!(way.carries, Some(1350));
        ask(&mut way, 80, 12, 1450, usize::MAX);
        assert_eq!(way.carries, Some(1450));
        way.want(sure(8950));
        ask(&mut way, 92, 3, 4000, usize::MAX);
        assert_eq!(way.carries, Some(4000));
    }

    #[test]
    fn a_way_by_which_nothing_comes_back_is_blocked_until_something_does() {
        let mut way = Way::new(sure(1450));
        ask(&mut way, 0, 2, 0, usize::MAX);
        assert!(!way.is_blocked(), "it may be slow");
        ask(&mut way, 2, 3, 0, usize::MAX);
        assert_eq!((way.is_blocked(), way.carries), (true, None));
        ask(&mut way, 5, 15, 1450, usize::MAX);
        assert_eq!((way.is_blocked(), way.carries), (false, Some(1450)));
    }

    #[test]
    fn a_node_that_may_know_no_probes_is_left_alone() {
        let unsure = Wanted { length: 1450, is_sure: false, is_summed: false };
        let mut way = Way::new(unsure);
        assert!(ask(&mut way, 0, 590, 0, usize::MAX) <= 200);
        assert!(!way.is_blocked());
        ask(&mut way, 590, 30, 1450, usize::MAX);
        assert_eq!(way.carries, Some(1450));
        ask(&mut way, 620, 30, 0, usize::MAX);
        assert!(way.is_blocked(), "it has sent some back");
    }

    #[test]
    fn checksums_that_never_arrive_are_told_from_lost_packets() {
        let spoils = |arrives: fn(usize) -> bool| {
            let (mut ways, mut sent) = (Ways::default(), 0);
            ways.set(&[((), Wanted { is_summed: true, ..sure(1450) })].into());
            for step in 0..100 {
                for ((), packet) in ways.round(Duration::from_millis(step * 100)) {
                    sent += 1;
                    if packet != Packet::Summed || arrives(sent) {
                        ways.answered((), packet);
                    }
                }
            }
            ways.found(()).spoils_sums
        };
        assert!(spoils(|_| false));
        assert!(!spoils(|sent| sent % 3 == 0), "the control");
    }
}
