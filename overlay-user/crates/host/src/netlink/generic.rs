//! Synchronous generic netlink requests, and the lookup of family IDs by name.

use std::{error::Error, fmt::Debug, io, ops::ControlFlow};

use netlink_packet_core::{
    DecodeError, DefaultNla, Emitable as _, NLM_F_ACK, NLM_F_REQUEST, NetlinkDeserializable, NetlinkHeader,
    NetlinkMessage, NetlinkSerializable, Nla as _, NlasIterator, Parseable as _,
};
use netlink_sys::{Socket, SocketAddr, protocols::NETLINK_GENERIC};
use rustix::net::sockopt;
use zeroize::Zeroizing;

use super::socket::read_reply;

/// `GENL_ID_CTRL`, `CTRL_CMD_GETFAMILY`, `CTRL_ATTR_FAMILY_ID`, `CTRL_ATTR_FAMILY_NAME`.
const CONTROLLER: u16 = 16;
const GET_FAMILY: u8 = 3;
const FAMILY_ID: u16 = 1;
const FAMILY_NAME: u16 = 2;
/// Length of the generic header (`genlmsghdr`): command, version, two bytes reserved.
const HEADER: usize = 4;

/// A generic netlink message whose attributes are not parsed further.
#[derive(Debug)]
pub(super) struct Message {
    pub(super) family: u16,
    pub(super) command: u8,
    pub(super) attributes: Vec<DefaultNla>,
}

impl Message {
    /// The value of an attribute, if it exists and has `N` bytes.
    pub(super) fn value<const N: usize>(&self, kind: u16) -> Option<[u8; N]> {
        let found = self.attributes.iter().find(|attribute| attribute.kind() == kind)?;
        let mut value = [0; N];
        (found.value_len() == N).then(|| found.emit_value(&mut value))?;
        Some(value)
    }
}

impl NetlinkSerializable for Message {
    fn message_type(&self) -> u16 {
        self.family
    }

    fn buffer_len(&self) -> usize {
        HEADER + self.attributes.as_slice().buffer_len()
    }

    fn serialize(&self, buffer: &mut [u8]) {
        // All commands that we use are version 1.
        buffer[..HEADER].copy_from_slice(&[self.command, 1, 0, 0]);
        self.attributes.as_slice().emit(&mut buffer[HEADER..]);
    }
}

impl NetlinkDeserializable for Message {
    type Error = DecodeError;

    fn deserialize(header: &NetlinkHeader, payload: &[u8]) -> Result<Self, DecodeError> {
        let (Some(command), Some(attributes)) = (payload.first(), payload.get(HEADER..)) else {
            return Err(DecodeError::from("truncated generic netlink header"));
        };
        let attributes = NlasIterator::new(attributes).map(|nla| DefaultNla::parse(&nla?));
        Ok(Self {
            family: header.message_type,
            command: *command,
            attributes: attributes.collect::<Result<_, _>>()?,
        })
    }
}

/// The ID of a family; `NotFound` if the kernel has no such family.
pub(super) fn family(name: &str) -> io::Result<u16> {
    // Not the library's `GenlCtrl`, whose parser panics on a malformed policy.
    let attributes = vec![DefaultNla::new(FAMILY_NAME, [name.as_bytes(), &[0]].concat())];
    let replies = request(&Message { family: CONTROLLER, command: GET_FAMILY, attributes }, 0)?;
    family_of(&replies).ok_or_else(|| io::ErrorKind::NotFound.into())
}

/// The family ID in the replies.
fn family_of(replies: &[Message]) -> Option<u16> {
    replies.iter().find_map(|reply| reply.value(FAMILY_ID)).map(u16::from_ne_bytes)
}

/// The family ID in a datagram.
#[cfg(feature = "decoders")]
pub(super) fn decode_family(datagram: &[u8]) -> Option<u16> {
    let mut replies = Vec::new();
    read(datagram, &mut replies).ok()?;
    family_of(&replies)
}

/// Sends a request and returns the replies.
pub(super) fn request<M>(message: &M, flags: u16) -> io::Result<Vec<M>>
where
    M: NetlinkSerializable + NetlinkDeserializable + Debug,
    M::Error: Error + Send + Sync + 'static,
{
    request_over(NETLINK_GENERIC, message, flags)
}

/// Like `request`, over any netlink protocol.
pub(super) fn request_over<M>(protocol: isize, message: &M, flags: u16) -> io::Result<Vec<M>>
where
    M: NetlinkSerializable + NetlinkDeserializable + Debug,
    M::Error: Error + Send + Sync + 'static,
{
    let mut header = NetlinkHeader::default();
    header.message_type = message.message_type();
    header.flags = NLM_F_REQUEST | NLM_F_ACK | flags;
    let header_len = header.buffer_len();
    // The message may contain a private key.
    let mut buffer = Zeroizing::new(vec![0; header_len + message.buffer_len()]);
    header.length = buffer.len() as u32;
    header.emit(&mut buffer[..header_len]);
    message.serialize(&mut buffer[header_len..]);
    exchange(protocol, &buffer)
}

/// Sends a datagram over a netlink protocol, and returns the replies up to the first terminating message.
pub(crate) fn exchange<M>(protocol: isize, datagram: &[u8]) -> io::Result<Vec<M>>
where
    M: NetlinkDeserializable + Debug,
    M::Error: Error + Send + Sync + 'static,
{
    exchange_on(&connect(protocol)?, datagram)
}

/// Opens a socket to the kernel.
pub(crate) fn connect(protocol: isize) -> io::Result<Socket> {
    let mut socket = Socket::new(protocol)?;
    socket.bind_auto()?;
    socket.connect(&SocketAddr::new(0, 0))?;
    Ok(socket)
}

/// Like `exchange`, on an open socket.
pub(crate) fn exchange_on<M>(socket: &Socket, datagram: &[u8]) -> io::Result<Vec<M>>
where
    M: NetlinkDeserializable + Debug,
    M::Error: Error + Send + Sync + 'static,
{
    // A datagram larger than the send buffer is rejected (`netlink_sendmsg`).
    if sockopt::socket_send_buffer_size(socket)? < 2 * datagram.len() {
        sockopt::set_socket_send_buffer_size_force(socket, datagram.len())?;
    }
    socket.send(datagram, 0)?;
    let mut replies = Vec::new();
    while !read(&socket.recv_from_full()?.0, &mut replies)? {}
    Ok(replies)
}

/// Appends a datagram's messages to `replies`, and returns whether it contained the terminating message.
pub(crate) fn read<M>(datagram: &[u8], replies: &mut Vec<M>) -> io::Result<bool>
where
    M: NetlinkDeserializable + Debug,
    M::Error: Error + Send + Sync + 'static,
{
    let mut rest = datagram;
    while !rest.is_empty() {
        let reply = NetlinkMessage::<M>::deserialize(rest).map_err(io::Error::other)?;
        // Messages are aligned to four bytes (`NLMSG_ALIGN`).
        let length = (reply.header.length as usize).next_multiple_of(4).clamp(1, rest.len());
        rest = &rest[length..];
        match read_reply(reply.payload) {
            ControlFlow::Continue(reply) => replies.push(reply),
            ControlFlow::Break(Ok(())) => return Ok(true),
            ControlFlow::Break(Err(error)) => {
                return Err(error.errno().map_or_else(|| io::Error::other(error), io::Error::from));
            }
        }
    }
    Ok(false)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_kernel_resolves_a_family_name() {
        assert_eq!(family("nlctrl").expect("the controller"), CONTROLLER);
        assert_eq!(family("no-such-family").expect_err("unknown").kind(), io::ErrorKind::NotFound);
    }

    #[test]
    fn a_reply_is_parsed_and_a_truncated_one_rejected() {
        let header = NetlinkHeader::default();
        // Attribute 3, with eight bytes.
        let bytes = [1, 1, 0, 0, 12, 0, 3, 0, 1, 0, 0, 0, 0, 0, 0, 0];
        let reply = Message::deserialize(&header, &bytes).expect("whole");
        assert_eq!(reply.value(3), Some(1_u64.to_ne_bytes()));
        assert_eq!(reply.value::<4>(3), None);
        for length in (0..HEADER).chain(HEADER + 1..bytes.len()) {
            Message::deserialize(&header, &bytes[..length]).expect_err("cut");
        }
    }
}
