//! Reads the table `nat` of iptables-legacy. The numbers are those of `ip_tables.h` and `ip6_tables.h`.

use std::{collections::BTreeMap, iter, os::fd::AsRawFd as _};

use rustix::net::{AddressFamily, SocketFlags, SocketType, socket_with};

use super::{Condition, POSTROUTING, Prefix, Rule, Target};
use crate::firewall::{Legacy, attributes::text, expression};

const TABLE: &str = "nat";
const GET_INFO: i32 = 64;
const GET_ENTRIES: i32 = 65;
/// The length of `ipt_getinfo`, and the offsets of `hook_entry[NF_INET_POST_ROUTING]` and `size`.
const INFO_LEN: usize = 84;
const INFO_POSTROUTING: usize = 52;
const INFO_SIZE: usize = 80;
/// The offsets of `size` and `entrytable` in `ipt_get_entries`.
const ENTRIES_SIZE: usize = 32;
const ENTRIES: usize = 40;
/// The offsets of `name` and `data` in `xt_entry_match` and `xt_entry_target`, and the verdicts.
const EXTENSION_NAME: usize = 2;
const EXTENSION_DATA: usize = 32;
const ACCEPT: i32 = -2;
const RETURN: i32 = -5;
/// The bits of `invflags`.
const NOT_OUTPUT: u8 = 0x02;
const NOT_SOURCE: u8 = 0x08;
const NOT_DESTINATION: u8 = 0x10;
const NOT_PROTOCOL: u8 = 0x40;

/// The offsets in `ipt_entry` or `ip6t_entry`. Both start with the source, the destination, and their masks.
#[derive(Clone, Copy)]
struct Layout {
    address_len: usize,
    outiface: usize,
    proto: usize,
    invflags: usize,
    target_offset: usize,
    next_offset: usize,
    elems: usize,
}

const V4: Layout = Layout {
    address_len: 4,
    outiface: 32,
    proto: 80,
    invflags: 83,
    target_offset: 88,
    next_offset: 90,
    elems: 112,
};
const V6: Layout = Layout {
    address_len: 16,
    outiface: 80,
    proto: 128,
    invflags: 132,
    target_offset: 140,
    next_offset: 142,
    elems: 168,
};

/// `POSTROUTING` and the user-defined chains, which follow it. `None` if the table is missing, or is replaced meanwhile.
pub(super) fn chains(family: Legacy) -> Option<BTreeMap<String, Vec<Rule>>> {
    // A request would create the table.
    family.has_table(TABLE).then_some(())?;
    let info = get(family, GET_INFO, vec![0; INFO_LEN])?;
    let (start, size) = (u32::from_ne_bytes(at(&info, INFO_POSTROUTING)?) as usize, at(&info, INFO_SIZE)?);
    let mut request = vec![0; ENTRIES + u32::from_ne_bytes(size) as usize];
    request[ENTRIES_SIZE..][..size.len()].copy_from_slice(&size);
    let reply = get(family, GET_ENTRIES, request)?;
    let entry = |offset| Entry::read(&reply[ENTRIES..], offset, if family.is_v4 { V4 } else { V6 });
    let entries = |start| iter::successors(entry(start), |last| entry(last.next));
    let heads = entries(start).filter(Entry::is_head).map(|head| (head.next, text(head.data)));
    let names: BTreeMap<_, _> = heads.chain([(start, POSTROUTING)]).collect();
    let chain = |(start, name): (&usize, &&str)| {
        let mut rules: Vec<_> =
            entries(*start).take_while(|entry| !entry.is_head()).map(|entry| entry.rule(&names)).collect();
        let _policy = rules.pop();
        ((*name).to_owned(), rules)
    };
    Some(names.iter().map(chain).collect())
}

/// Sends a request that starts with the table's name, and returns the reply.
fn get(family: Legacy, option: i32, mut buffer: Vec<u8>) -> Option<Vec<u8>> {
    let (domain, level) = if family.is_v4 {
        (AddressFamily::INET, libc::SOL_IP)
    } else {
        (AddressFamily::INET6, libc::SOL_IPV6)
    };
    let socket = socket_with(domain, SocketType::DGRAM, SocketFlags::CLOEXEC, None).ok()?;
    buffer[..TABLE.len()].copy_from_slice(TABLE.as_bytes());
    let mut length = libc::socklen_t::try_from(buffer.len()).ok()?;
    // SAFETY: the kernel accesses at most `length` bytes, which is the length of `buffer`.
    let result = unsafe {
        libc::getsockopt(socket.as_raw_fd(), level, option, buffer.as_mut_ptr().cast(), &raw mut length)
    };
    (result == 0).then_some(buffer)
}

fn at<const N: usize>(bytes: &[u8], offset: usize) -> Option<[u8; N]> {
    bytes.get(offset..)?.first_chunk().copied()
}

/// A rule, a policy, or the head of a user-defined chain.
struct Entry<'t> {
    layout: Layout,
    header: &'t [u8],
    matches: &'t [u8],
    /// Empty for a verdict.
    target: &'t str,
    data: &'t [u8],
    next: usize,
}

impl<'t> Entry<'t> {
    fn read(table: &'t [u8], offset: usize, layout: Layout) -> Option<Self> {
        let bytes = table.get(offset..)?;
        let number = |offset| at(bytes, offset).map(u16::from_ne_bytes).map(usize::from);
        let length = number(layout.next_offset)?;
        let (target, data) =
            bytes.get(number(layout.target_offset)?..length)?.split_at_checked(EXTENSION_DATA)?;
        Some(Self {
            layout,
            header: &bytes[..layout.target_offset],
            matches: bytes.get(layout.elems..number(layout.target_offset)?)?,
            target: text(&target[EXTENSION_NAME..]),
            data,
            next: offset + length,
        })
    }

    fn is_head(&self) -> bool {
        self.target == "ERROR"
    }

    /// The match extensions, except comments. Each starts with its length.
    fn extensions(&self) -> impl Iterator<Item = &[u8]> {
        let mut rest = self.matches;
        let all = iter::from_fn(move || {
            let length = usize::from(u16::from_ne_bytes(at(rest, 0)?));
            rest.split_off(..length)?.get(EXTENSION_NAME..)
        });
        all.filter(|extension| text(extension) != "comment")
    }

    /// `chains` has the name of each chain by the offset of its first rule.
    fn rule(&self, chains: &BTreeMap<usize, &str>) -> Rule {
        let Layout { address_len, outiface, proto, invflags, .. } = self.layout;
        let is_negated = |bit: u8| self.header[invflags] & bit != 0;
        let address = |index: usize| &self.header[index * address_len..][..address_len];
        let prefix = |index, bit| {
            let prefix_len = expression::prefix_len(address(index + 2));
            let net = expression::prefix(address(index), prefix_len, address_len == V4.address_len)?;
            (prefix_len > 0).then_some(Prefix { net, is_negated: is_negated(bit) })
        };
        let output = text(&self.header[outiface..]).trim_end_matches('+');
        let protocol = &self.header[proto..][..2];
        let in_header = [
            prefix(0, NOT_SOURCE).map(Condition::Source),
            prefix(1, NOT_DESTINATION).map(Condition::Destination),
            (!output.is_empty()).then(|| {
                if is_negated(NOT_OUTPUT) {
                    Condition::Other(output.into())
                } else {
                    Condition::Output(output.into())
                }
            }),
            (protocol != [0; 2])
                .then(|| Condition::Other([protocol, &[is_negated(NOT_PROTOCOL).into()]].concat())),
        ];
        let extensions = self.extensions().map(|extension| Condition::Other(extension.to_vec()));
        Rule {
            conditions: in_header.into_iter().flatten().chain(extensions).collect(),
            target: match at(self.data, 0).map(i32::from_ne_bytes).filter(|_| self.target.is_empty()) {
                Some(ACCEPT) => Target::Accept,
                Some(RETURN) => Target::Return,
                Some(offset) => {
                    let chain = usize::try_from(offset).ok().and_then(|offset| chains.get(&offset));
                    chain.map_or(Target::Other, |name| Target::Jump((*name).to_owned()))
                }
                None => Target::of_extension(self.target),
            },
        }
    }
}
