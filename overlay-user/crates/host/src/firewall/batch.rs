//! Encodes the table as one netlink batch, which the kernel applies atomically (`nfnetlink_rcv_batch`).

use std::{collections::BTreeSet, io};

use netlink_packet_core::{
    DefaultNla, Emitable as _, NLM_F_ACK, NLM_F_APPEND, NLM_F_CREATE, NLM_F_DUMP, NLM_F_REQUEST,
    NetlinkMessage, NlasIterator,
};
use netlink_packet_netfilter::{
    NetfilterHeader, NetfilterMessage, NetfilterMessageInner, NetfilterProtoFamily,
    nftables::{
        ChainAttribute, ChainMessage, GenMessage, Hook, NfTablesMessage, RuleAttribute, RuleMessage,
        SetElementList, SetElementMessage, TableAttribute, TableMessage,
    },
    none::ControlMessage,
};
use netlink_sys::{Socket, protocols::NETLINK_NETFILTER};
use rustix::io::Errno;

use super::{
    Fingerprint,
    attributes::Attributes,
    canonical::{self, Elements},
    chains::Chain,
    comment,
    flow_set::FlowSet,
    index::Indexed,
    rule::Rule,
    set::Set,
};
use crate::netlink::generic;

/// The family and name of the table.
const FAMILY: NetfilterProtoFamily = NetfilterProtoFamily::Inet;
pub(super) const TABLE: &str = "overlay";
/// The subsystem that a batch addresses (`NFNL_SUBSYS_NFTABLES`).
const NF_TABLES: u16 = 10;
/// Chain policies (`NF_DROP`, `NF_ACCEPT`).
const DROP: u32 = 0;
const ACCEPT: u32 = 1;
/// The table's comment.
const TABLE_COMMENT: &str = "overlay keeps this table as it is";
/// The attribute with a table's flags. Our main table has none; `NFT_TABLE_F_DORMANT` would disable its rules.
const TABLE_FLAGS: u16 = 2;
/// `NFT_TABLE_F_OWNER`.
const OWNER: u32 = 2;
/// The attributes with a chain's table and policy.
pub(super) const CHAIN_TABLE: u16 = 1;
const CHAIN_POLICY: u16 = 5;
/// The attributes with a rule's expressions and user data (`enum nft_rule_attributes`).
pub(super) const EXPRESSIONS: u16 = 4;
pub(super) const USERDATA: u16 = 7;
/// `enum nft_expr_attributes`.
const EXPRESSION_NAME: u16 = 1;
const EXPRESSION_DATA: u16 = 2;
/// `NFTA_LOOKUP_SET`.
pub(super) const LOOKUP_SET: u16 = 1;
/// The attribute with the ruleset generation (`NFTA_GEN_ID`).
const GENERATION: u16 = 1;

/// Names a chain in any table.
#[derive(Clone, Copy, Debug)]
pub(super) struct ChainId<'a> {
    pub(super) family: NetfilterProtoFamily,
    pub(super) table: &'a str,
    pub(super) name: &'a str,
}

impl<'a> ChainId<'a> {
    /// A chain of our table.
    pub(super) const fn own(name: &'a str) -> Self {
        Self { family: FAMILY, table: TABLE, name }
    }

    /// The chain's attributes. Fails with `ENOENT` if it does not exist.
    pub(super) fn get(self) -> io::Result<Attributes> {
        let attributes =
            vec![ChainAttribute::Table(self.table.to_owned()), ChainAttribute::Name(self.name.to_owned())];
        let mut replies = query(self.family, NfTablesMessage::GetChain(ChainMessage { attributes }), 0)?;
        replies.pop().ok_or_else(|| Errno::NOENT.into())
    }

    /// The chain's rules, in order.
    pub(super) fn rules(self) -> io::Result<Vec<Attributes>> {
        let attributes = self.rule_attributes();
        query(self.family, NfTablesMessage::GetRule(RuleMessage { attributes }), NLM_F_DUMP)
    }

    /// The attributes by which a rule refers to the chain.
    pub(super) fn rule_attributes(self) -> Vec<RuleAttribute> {
        vec![RuleAttribute::Table(self.table.to_owned()), RuleAttribute::Chain(self.name.to_owned())]
    }

    /// The message that appends a rule.
    pub(super) fn new_rule(self, rule: Rule) -> NfTablesMessage {
        self.new_rule_before(rule, None)
    }

    /// Like `new_rule`, before the rule with the handle `next` if there is one.
    pub(super) fn new_rule_before(self, rule: Rule, next: Option<u64>) -> NfTablesMessage {
        let mut attributes = self.rule_attributes();
        attributes.extend(next.map(RuleAttribute::Position));
        attributes.extend([
            RuleAttribute::UserData(comment::encode(rule.comment)),
            RuleAttribute::Expressions(rule.expressions().into_iter().map(Into::into).collect()),
        ]);
        NfTablesMessage::NewRule(RuleMessage { attributes })
    }
}

/// The table's contents, ready to be sent.
#[derive(Debug)]
pub(super) struct Contents {
    table: String,
    messages: Vec<NfTablesMessage>,
    pub(super) fingerprint: Fingerprint,
}

impl Contents {
    pub(super) fn new(table: &str, chains: Vec<Chain>) -> Self {
        let Indexed { chains, sets } = Indexed::new(chains);
        // Chains come before the maps and the rules, which jump to them.
        let mut messages: Vec<_> = chains.iter().map(|each| chain(table, each)).collect();
        let count = messages.len();
        for Chain { name, rules, .. } in chains {
            let id = ChainId { family: FAMILY, table, name: &name };
            messages.extend(rules.into_iter().map(|rule| id.new_rule(rule)));
        }
        let sent: Vec<Attributes> = messages.iter().map(attributes).collect();
        let (chains, rules) = sent.split_at(count);
        let (mut of_sets, mut elements) = (Vec::new(), Vec::new());
        for set in sets {
            let additions = set.additions(table);
            elements.push(sent_elements(&additions));
            of_sets.extend([set.creation(table)].into_iter().chain(additions));
        }
        let fingerprint =
            Fingerprint { digest: canonical::digest(chains, rules, &elements), rules: rules.len() };
        messages.splice(count..count, of_sets);
        Self { table: table.to_owned(), messages, fingerprint }
    }

    /// Adds the named sets that the rules use.
    pub(super) fn with_flow_sets(mut self, sets: &[FlowSet]) -> Self {
        // The IDs of the anonymous sets count upwards.
        let ids = (0..u32::MAX).rev();
        self.messages.splice(0..0, sets.iter().zip(ids).map(|(set, id)| set.creation(&self.table, id)));
        self
    }

    /// Replaces the table's contents.
    pub(super) fn install(self) -> io::Result<()> {
        send(FAMILY, self.replacement(0))
    }

    /// Like `install`, in the namespace of a socket.
    pub(super) fn install_on(self, socket: &Socket) -> io::Result<()> {
        generic::exchange_on::<Attributes>(socket, &batch(FAMILY, self.replacement(0))).map(drop)
    }

    /// Like `install`, for a table that only this socket may change, and that lives as long as the socket.
    pub(super) fn install_owned(self, owner: &Socket) -> io::Result<()> {
        generic::exchange_on::<Attributes>(owner, &batch(FAMILY, self.replacement(OWNER))).map(drop)
    }

    fn replacement(self, flags: u32) -> impl Iterator<Item = NfTablesMessage> {
        let flags = TableAttribute::Other(DefaultNla::new(TABLE_FLAGS, flags.to_be_bytes().to_vec()));
        let (name, comment) = (name(&self.table), TableAttribute::UserData(comment::encode(TABLE_COMMENT)));
        // Create the table first, so that deleting it cannot fail.
        let begin =
            [new_table(vec![name.clone()]), delete_table(&self.table), new_table(vec![name, flags, comment])];
        begin.into_iter().chain(self.messages)
    }
}

/// Deletes the table.
pub(super) fn delete() -> io::Result<()> {
    send(FAMILY, [delete_table(TABLE)])
}

/// Deletes a table in the namespace of a socket, if the table exists.
pub(super) fn delete_on(socket: &Socket, table: &str) -> io::Result<()> {
    let messages = [new_table(vec![name(table)]), delete_table(table)];
    generic::exchange_on::<Attributes>(socket, &batch(FAMILY, messages)).map(drop)
}

/// The fingerprint of the installed table.
pub(super) fn read() -> io::Result<Fingerprint> {
    let table = query(FAMILY, NfTablesMessage::GetTable(TableMessage { attributes: vec![name(TABLE)] }), 0)?;
    let mut chains = chains(FAMILY)?;
    let own = [TABLE.as_bytes(), &[0]].concat();
    chains.retain(|chain| chain.get(CHAIN_TABLE) == Some(&own));
    let rules = rules(TABLE)?;
    let flags = table.iter().find_map(|table| table.get(TABLE_FLAGS));
    let dormant = flags.is_some_and(|flags| flags.last() != Some(&0));
    let digest = canonical::digest(&chains, &rules, &installed_elements(&rules)?);
    Ok(Fingerprint { digest, rules: if dormant { 0 } else { rules.len() } })
}

/// Whether a chain drops the packets that no rule accepts.
pub(super) fn has_drop_policy(chain: &Attributes) -> bool {
    chain.get(CHAIN_POLICY) == Some(&DROP.to_be_bytes())
}

/// The chains of all tables of a family.
pub(super) fn chains(family: NetfilterProtoFamily) -> io::Result<Vec<Attributes>> {
    query(family, NfTablesMessage::GetChain(ChainMessage { attributes: Vec::new() }), NLM_F_DUMP)
}

/// The ruleset generation (`nft_net->base_seq`).
pub(super) fn generation() -> io::Result<u32> {
    let reply = query(FAMILY, NfTablesMessage::GetGen(GenMessage { attributes: Vec::new() }), 0)?;
    reply.iter().find_map(|reply| reply.number(GENERATION)).ok_or_else(|| Errno::PROTO.into())
}

/// The rules of a table in our family.
pub(super) fn rules(table: &str) -> io::Result<Vec<Attributes>> {
    rules_in(FAMILY, table)
}

/// The rules of a table in any family.
pub(super) fn rules_in(family: NetfilterProtoFamily, table: &str) -> io::Result<Vec<Attributes>> {
    query(family, rule_dump(table), NLM_F_DUMP)
}

/// Like `rules`, in the namespace of a socket.
pub(super) fn rules_on(socket: &Socket, table: &str) -> io::Result<Vec<Attributes>> {
    generic::exchange_on(socket, &packet(FAMILY, rule_dump(table), 0, NLM_F_DUMP))
}

fn rule_dump(table: &str) -> NfTablesMessage {
    NfTablesMessage::GetRule(RuleMessage { attributes: vec![RuleAttribute::Table(table.to_owned())] })
}

/// The name and the attributes of each expression of a rule.
pub(super) fn expressions(rule: &Attributes) -> Vec<(String, Attributes)> {
    let all = NlasIterator::new(rule.get(EXPRESSIONS).unwrap_or_default()).map_while(Result::ok);
    let all = all.filter_map(|each| Attributes::read(each.value()).ok());
    all.map(|each| (each.text(EXPRESSION_NAME).to_owned(), each.nested(EXPRESSION_DATA).unwrap_or_default()))
        .collect()
}

fn sent_elements(additions: &[NfTablesMessage]) -> Elements {
    canonical::of_elements(&additions.iter().map(attributes).collect::<Vec<_>>())
}

/// The elements of each set that these rules of our table look up.
fn installed_elements(rules: &[Attributes]) -> io::Result<Vec<Elements>> {
    let lookups = rules.iter().flat_map(expressions).filter(|(name, _)| name == "lookup");
    lookups
        .map(|(_, lookup)| Ok(canonical::of_elements(&set_dump(FAMILY, TABLE, lookup.text(LOOKUP_SET))?)))
        .collect()
}

/// The messages that list the elements of a set.
pub(super) fn set_dump(family: NetfilterProtoFamily, table: &str, set: &str) -> io::Result<Vec<Attributes>> {
    let attributes = vec![SetElementList::Table(table.to_owned()), SetElementList::Set(set.to_owned())];
    query(family, NfTablesMessage::GetSetElement(SetElementMessage { attributes }), NLM_F_DUMP)
}

/// What `canonical::of_expressions` returns for a rule once it is installed.
pub(super) fn canonical_form(rule: Rule) -> Vec<u8> {
    canonical::of_expressions(&attributes(&ChainId::own("").new_rule(rule)))
}

/// For each DNAT rule, whether the installed chain has it, as a rule or in a map.
pub(super) fn has(chain: ChainId<'_>, desired: impl Iterator<Item = Rule>) -> io::Result<Vec<bool>> {
    let rules = chain.rules()?;
    let elements = installed_elements(&rules)?.into_iter().flatten();
    let installed: BTreeSet<Vec<u8>> = rules.iter().map(canonical::of_expressions).chain(elements).collect();
    let is_installed = |rule: Rule| {
        let (_, map) = Set::replacing(&[&rule], 0);
        map.is_some_and(|map| sent_elements(&map.additions(TABLE)).is_subset(&installed))
            || installed.contains(&canonical_form(rule))
    };
    Ok(desired.map(is_installed).collect())
}

/// The digest of the rules in a netlink datagram; `None` if it cannot be parsed.
#[cfg(feature = "decoders")]
pub(crate) fn decode_digest(datagram: &[u8]) -> Option<String> {
    let mut rules = Vec::new();
    generic::read(datagram, &mut rules).ok()?;
    (!rules.is_empty()).then(|| canonical::digest(&[], &rules, &[canonical::of_elements(&rules)]))
}

fn name(table: &str) -> TableAttribute {
    TableAttribute::Name(table.to_owned())
}

fn new_table(attributes: Vec<TableAttribute>) -> NfTablesMessage {
    NfTablesMessage::NewTable(TableMessage { attributes })
}

fn delete_table(table: &str) -> NfTablesMessage {
    NfTablesMessage::DeleteTable(TableMessage { attributes: vec![name(table)] })
}

fn chain(table: &str, chain: &Chain) -> NfTablesMessage {
    let mut attributes =
        vec![ChainAttribute::Table(table.to_owned()), ChainAttribute::Name(chain.name.to_string())];
    if let Some(base) = chain.base {
        attributes.extend([
            ChainAttribute::Type(base.kind.to_owned()),
            ChainAttribute::Hook(vec![
                Hook::Number(base.hook.into()),
                Hook::Priority(base.priority.cast_unsigned()),
            ]),
            ChainAttribute::Policy(ACCEPT),
        ]);
    }
    NfTablesMessage::NewChain(ChainMessage { attributes })
}

/// A message's attributes, as the kernel would report them.
pub(super) fn attributes(message: &NfTablesMessage) -> Attributes {
    let mut bytes = vec![0; message.buffer_len()];
    message.emit(&mut bytes);
    Attributes::read(&bytes).unwrap_or_default()
}

fn packet(
    family: NetfilterProtoFamily,
    inner: impl Into<NetfilterMessageInner>,
    resource: u16,
    flags: u16,
) -> Vec<u8> {
    let header = NetfilterHeader::new(family, 0, resource);
    let mut message = NetlinkMessage::from(NetfilterMessage::new(header, inner));
    message.header.flags = NLM_F_REQUEST | flags;
    message.finalize();
    let mut bytes = vec![0; message.buffer_len()];
    message.serialize(&mut bytes);
    bytes
}

/// Builds one batch. The kernel reports errors first, in order, and then acknowledges the last message, the only one
/// that requests it (`nfnl_err_deliver`).
fn batch(family: NetfilterProtoFamily, messages: impl IntoIterator<Item = NfTablesMessage>) -> Vec<u8> {
    let mut messages = messages.into_iter().peekable();
    let mut batch = packet(family, ControlMessage::BatchBegin, NF_TABLES, 0);
    while let Some(message) = messages.next() {
        let ack = if messages.peek().is_none() { NLM_F_ACK } else { 0 };
        let is_inserted = matches!(&message, NfTablesMessage::NewRule(rule)
            if rule.attributes.iter().any(|attribute| matches!(attribute, RuleAttribute::Position(_))));
        let append = if is_inserted { 0 } else { NLM_F_APPEND };
        batch.extend(packet(family, message, 0, NLM_F_CREATE | append | ack));
    }
    batch.extend(packet(family, ControlMessage::BatchEnd, NF_TABLES, 0));
    batch
}

pub(super) fn send(
    family: NetfilterProtoFamily,
    messages: impl IntoIterator<Item = NfTablesMessage>,
) -> io::Result<()> {
    generic::exchange::<Attributes>(NETLINK_NETFILTER, &batch(family, messages)).map(drop)
}

fn query(family: NetfilterProtoFamily, message: NfTablesMessage, flags: u16) -> io::Result<Vec<Attributes>> {
    generic::exchange(NETLINK_NETFILTER, &packet(family, message, 0, NLM_F_ACK | flags))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The type and the flags of each message.
    fn headers(mut batch: &[u8]) -> Vec<(u16, u16)> {
        let mut headers = Vec::new();
        while !batch.is_empty() {
            let message = NetlinkMessage::<NetfilterMessage>::deserialize(batch).expect("a message");
            headers.push((message.header.message_type, message.header.flags));
            batch = &batch[message.header.length as usize..];
        }
        headers
    }

    #[test]
    fn batch_is_framed_and_only_its_last_message_requests_an_ack() {
        let change = NLM_F_REQUEST | NLM_F_CREATE | NLM_F_APPEND;
        // NFNL_MSG_BATCH_BEGIN, NFT_MSG_NEWTABLE, NFT_MSG_DELTABLE, NFNL_MSG_BATCH_END
        let expected = [
            (0x10, NLM_F_REQUEST),
            (NF_TABLES << 8, change),
            (NF_TABLES << 8 | 2, change | NLM_F_ACK),
            (0x11, NLM_F_REQUEST),
        ];
        assert_eq!(headers(&batch(FAMILY, [new_table(vec![name(TABLE)]), delete_table(TABLE)])), expected);
    }
}
