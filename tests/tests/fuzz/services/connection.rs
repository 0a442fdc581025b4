//! What the model knows about one connection: the facts that its packets have shown so far.

use super::packet::{ACK, FIN, Key, PSH, Packet, RST, SCTP, SYN, TCP, UDP};

/// The sender of a packet, as an index.
pub(crate) const CLIENT: usize = 0;
pub(crate) const SERVER: usize = 1;

/// How far a connection has opened.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Handshake {
    Unanswered,
    Answered,
    Complete,
}

/// A translated connection.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Connection {
    /// The flow as the client sees it.
    pub(crate) key: Key,
    handshake: Handshake,
    /// Its first packet was a TCP segment other than a SYN.
    is_picked_up: bool,
    /// It has been waiting for a reply or for its handshake ever since it opened.
    is_pending: bool,
    /// The datagrams without a reply, up to three.
    queries: u32,
    /// A socket sends to itself, so one entry serves both directions.
    is_own_reply: bool,
    /// Which sides have sent a FIN.
    fins: [bool; 2],
    /// After a RST: which sides have sent since.
    since_reset: Option<[bool; 2]>,
    /// What the client has sent since the server's last packet: data or a FIN, and how many SYNs.
    unanswered: (bool, u32),
    /// It has had no packet since the scenario last let time pass.
    pub(crate) is_idle: bool,
}

impl Connection {
    /// The connection that a packet opens, before `update`. `is_own_reply`: a socket sends to itself.
    pub(crate) fn new(key: Key, packet: &Packet, is_own_reply: bool) -> Self {
        let may_be_subscription =
            key.protocol == UDP && !is_own_reply && ![key.own.port, key.peer.port].contains(&53);
        Self {
            key,
            handshake: if may_be_subscription { Handshake::Complete } else { Handshake::Unanswered },
            is_picked_up: packet.is_mid_stream(),
            is_pending: !packet.is_mid_stream(),
            queries: 0,
            is_own_reply,
            fins: [false; 2],
            since_reset: None,
            unanswered: (false, 0),
            is_idle: false,
        }
    }

    /// Applies a packet from one side. `flags` is 0 unless it is TCP.
    pub(crate) fn update(&mut self, side: usize, flags: u8) {
        self.is_idle = false;
        if side == CLIENT && flags & (SYN | ACK) == SYN && self.is_established() {
            self.fins = [false; 2];
        }
        if flags & RST == 0 {
            let (data, syns) = self.unanswered;
            let (is_data, is_syn) = (flags & (PSH | FIN) != 0, flags & (SYN | ACK) == SYN);
            self.unanswered =
                if side == SERVER { (false, 0) } else { (data || is_data, syns + u32::from(is_syn)) };
        }
        if flags & RST != 0 {
            (self.since_reset, self.fins) = (Some([false; 2]), [false; 2]);
        } else if let Some(has_sent) = &mut self.since_reset {
            has_sent[side] |= flags & SYN == 0;
            self.fins[side] |= flags & (SYN | FIN) == FIN;
            // Both ends go on, so the RST was not accepted.
            if *has_sent == [true; 2] {
                (self.since_reset, self.handshake) = (None, Handshake::Complete);
            }
        } else {
            self.fins[side] |= flags & FIN != 0;
            let confirms = match self.key.protocol {
                TCP => flags & ACK != 0 && flags & SYN == 0,
                protocol => matches!(protocol, UDP | SCTP),
            };
            self.handshake = match (self.handshake, side) {
                (_, SERVER) if self.is_picked_up => Handshake::Complete,
                (Handshake::Unanswered, SERVER) => Handshake::Answered,
                (Handshake::Answered, CLIENT) if confirms => Handshake::Complete,
                (handshake, _) => handshake,
            };
        }
        self.queries =
            if side == CLIENT { (self.queries + 1).min(3) } else { self.queries.saturating_sub(1) };
        self.is_pending &= !self.is_closed()
            && self.handshake != Handshake::Complete
            && (self.key.protocol == TCP || self.queries != 0);
    }

    /// Whether a reply with these flags shows that the server has another socket with the tuple: it neither accepts nor
    /// refuses the SYN.
    pub(crate) fn is_clash(&self, flags: u8) -> bool {
        let is_waiting = self.handshake == Handshake::Unanswered && self.since_reset.is_none();
        self.key.protocol == TCP && !self.is_picked_up && is_waiting && flags & (SYN | RST) == 0
    }

    pub(crate) fn is_closed(&self) -> bool {
        self.since_reset.is_some() || self.fins == [true; 2]
    }

    /// The number of its entries that nothing evicts. With any, it counts against the size of the table.
    pub(crate) fn assured_entries(&self) -> u64 {
        if self.is_established() || self.is_pending { 2 - u64::from(self.is_own_reply) } else { 0 }
    }

    pub(crate) fn is_established(&self) -> bool {
        self.handshake == Handshake::Complete && !self.is_closed()
    }

    /// Whether a SYN with its tuple starts another connection.
    pub(crate) fn is_closing(&self) -> bool {
        self.is_closed() || self.fins.contains(&true) && !self.is_established()
    }

    /// Whether a SYN takes it from a removed backend: an established one stays while the backend answers. `None` if that
    /// depends on the seconds in which earlier SYNs arrived.
    pub(crate) fn moves_at_syn(&self) -> Option<bool> {
        let (data, syns) = self.unanswered;
        if !self.is_established() || data && self.is_idle { Some(true) } else { (syns < 2).then_some(false) }
    }

    /// Whether it gives up its tuple to the connection that a packet opens.
    pub(crate) fn yields_to(&self, packet: &Packet) -> bool {
        self.is_closed() && self.is_idle || self.since_reset.is_some() && packet.is_syn()
    }
}
