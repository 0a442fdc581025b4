//! From the offer to the SYN-ACK.

use super::{ACCEPTED, AGREED, INVITED, OFFERED, PINGED, Receiving, SYN_RECEIVED, SYN_SENT, Translation};
use crate::{
    copy, tcp,
    translation::{Ending, FlowKey, Frame, Message, Millis, Segment, wire},
};

impl Translation {
    #[inline(always)]
    const fn open(&mut self, flow: &FlowKey, state: u8, now: Millis) {
        copy(&mut self.flow, flow);
        self.losses.clear();
        (self.heard, self.asked, self.advanced, self.closed) = (now, Millis::NONE, now, Millis::NONE);
        (self.state, self.rtt, self.is_in_doubt) = (state, Millis::NONE, 0);
    }

    #[inline(always)]
    const fn start_sending(&mut self, frame: &Frame, vtep_index: u32, segment: &Segment) {
        copy(&mut self.outbound, frame);
        (self.vtep_index, self.first, self.translated) = (vtep_index, segment.seq, segment.seq);
        self.losses.resume(segment.end());
    }

    /// Makes this a connection that this node offers, after a segment of its flow.
    #[inline(always)]
    pub const fn offer(
        &mut self,
        flow: &FlowKey,
        frame: &Frame,
        vtep_index: u32,
        segment: &Segment,
        now: Millis,
    ) {
        self.open(flow, OFFERED, now);
        self.start_sending(frame, vtep_index, segment);
    }

    /// Makes this a connection that the other node has offered, with its frames and its first sequence number.
    #[inline(always)]
    pub const fn invite(&mut self, flow: &FlowKey, frame: &Frame, seq: u32, now: Millis) {
        self.open(flow, INVITED, now);
        copy(&mut self.inbound, frame);
        self.seen = seq;
    }

    /// Accepts that offer if it is pending, now that a segment of the flow leaves for that node. Returns whether it was.
    #[inline(always)]
    pub const fn accept(&mut self, frame: &Frame, vtep_index: u32, segment: &Segment, now: Millis) -> bool {
        if self.state != INVITED {
            return false;
        }
        self.start_sending(frame, vtep_index, segment);
        (self.state, self.heard) = (ACCEPTED, now);
        true
    }

    /// Records the other node's acceptance, with its frames and its first sequence number.
    #[inline(always)]
    pub const fn agree(&mut self, frame: &Frame, seq: u32, now: Millis) {
        if self.is_offered() {
            copy(&mut self.inbound, frame);
            (self.seen, self.state, self.heard) = (seq, AGREED, now);
        }
    }

    /// Whether this node has yet to send the SYN.
    #[inline(always)]
    pub const fn is_agreed(&self) -> bool {
        self.state == AGREED
    }

    /// Whether this node has accepted an offer, and the other node has not completed the handshake.
    pub const fn is_accepted(&self) -> bool {
        matches!(self.state, ACCEPTED | SYN_RECEIVED)
    }

    /// Returns whether the SYN is due, which the caller then sends.
    #[inline(always)]
    pub(super) const fn connect(&mut self, now: Millis) -> bool {
        let is_due = self.is_agreed();
        if is_due {
            (self.state, self.heard) = (SYN_SENT, now);
        }
        is_due
    }

    /// Whether this node's offer awaits its reply.
    #[inline(always)]
    pub const fn is_offered(&self) -> bool {
        self.state == OFFERED && self.is_open()
    }

    #[inline(always)]
    pub(super) const fn receive_syn(&mut self, segment: &Segment, now: Millis) -> Receiving {
        let is_reply = segment.flags & tcp::ACK != 0;
        if self.state != if is_reply { SYN_SENT } else { ACCEPTED } {
            return Receiving::Stray;
        }
        // Both paths share the containers' sequence numbers.
        let next = segment.seq.wrapping_add(1);
        if next != self.seen || is_reply && segment.ack != self.first || !wire::is_intact_syn(segment) {
            // The middlebox passes only a RST that acknowledges its own number.
            self.seen = next;
            return Receiving::End(Ending::Rewritten);
        }
        (self.state, self.heard, self.asked) = (if is_reply { PINGED } else { SYN_RECEIVED }, now, now);
        Receiving::Reply(if is_reply { Message::Ping } else { Message::SynAck })
    }
}
