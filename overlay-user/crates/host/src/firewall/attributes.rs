//! Untyped netlink attributes, indexed by number. Rules written by other software cannot cause a parse error here.

use std::collections::BTreeMap;

use netlink_packet_core::{DecodeError, NetlinkDeserializable, NetlinkHeader, NlaBuffer, NlasIterator};

/// The length of the header before the attributes (`struct nfgenmsg`).
const GENERAL_HEADER: usize = 4;

/// The attributes of one nesting level.
#[derive(Clone, Debug, Default)]
pub(super) struct Attributes(BTreeMap<u16, Vec<u8>>);

impl Attributes {
    /// Parses all attributes, or fails.
    pub(super) fn read(bytes: &[u8]) -> Result<Self, DecodeError> {
        let read = |attribute: Result<NlaBuffer<&[u8]>, _>| {
            attribute.map(|attribute| (attribute.kind(), attribute.value().to_vec()))
        };
        NlasIterator::new(bytes).map(read).collect::<Result<_, _>>().map(Self)
    }

    /// The value of an attribute.
    pub(super) fn get(&self, kind: u16) -> Option<&[u8]> {
        self.0.get(&kind).map(Vec::as_slice)
    }

    /// The value of a 32-bit attribute in network byte order.
    pub(super) fn number(&self, kind: u16) -> Option<u32> {
        self.get(kind)?.try_into().ok().map(u32::from_be_bytes)
    }

    /// The value of a NUL-terminated attribute; empty if it is missing or not UTF-8.
    pub(super) fn text(&self, kind: u16) -> &str {
        text(self.get(kind).unwrap_or_default())
    }

    /// Whether the value of an attribute contains these bytes.
    pub(super) fn contains(&self, kind: u16, bytes: &[u8]) -> bool {
        self.get(kind).is_some_and(|value| value.windows(bytes.len()).any(|part| part == bytes))
    }

    /// The attributes nested in an attribute.
    pub(super) fn nested(&self, kind: u16) -> Option<Self> {
        Self::read(self.get(kind)?).ok()
    }

    /// The attributes up to number `last`, in order.
    pub(super) fn up_to(&self, last: u16) -> impl Iterator<Item = (u16, &[u8])> {
        self.0.range(..=last).map(|(kind, value)| (*kind, value.as_slice()))
    }
}

/// The text before the first NUL; empty if it is not UTF-8.
pub(super) fn text(bytes: &[u8]) -> &str {
    str::from_utf8(bytes.split(|byte| *byte == 0).next().unwrap_or_default()).unwrap_or_default()
}

impl NetlinkDeserializable for Attributes {
    type Error = DecodeError;

    fn deserialize(_: &NetlinkHeader, payload: &[u8]) -> Result<Self, DecodeError> {
        Self::read(payload.get(GENERAL_HEADER..).unwrap_or_default())
    }
}
