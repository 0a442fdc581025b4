//! iptables-nft, whose tables are ordinary nftables tables.

use std::io;

use netlink_packet_core::NlasIterator;
use netlink_packet_netfilter::{
    NetfilterProtoFamily,
    nftables::{NfTablesMessage, RuleAttribute, RuleMessage},
};

use super::{DOCKER, DOCKER_USER, Forward, ForwardRules, Kind, Own, Placement};
use crate::firewall::{
    FirewallError,
    attributes::Attributes,
    batch::{self, ChainId, EXPRESSIONS, USERDATA},
    canonical, none_if_missing,
    rule::Rule,
};

/// The attribute with a rule's handle.
const HANDLE: u16 = 3;
/// Attributes of an expression (`enum nft_expr_attributes`). The data of a match or target also begins with a name.
const NAME: u16 = 1;
const DATA: u16 = 2;
/// The verdict in the data of `immediate`, its attributes, and the code `NF_DROP`.
const VERDICT: u16 = 2;
const CODE: u16 = 1;
const CHAIN: u16 = 2;
const DROP: &[u8] = &[0; 4];

pub(super) fn sync(kind: ForwardRules, devices: &[&str]) -> Result<(), FirewallError> {
    for family in [NetfilterProtoFamily::IPv4, NetfilterProtoFamily::IPv6] {
        let chain = ChainId { family, table: "filter", name: "FORWARD" };
        if let Some(found) = none_if_missing(chain.get())? {
            sync_chain((chain, &found), kind, devices).map_err(FirewallError::ForwardRules)?;
        }
    }
    Ok(())
}

fn sync_chain(
    (chain, found): (ChainId<'_>, &Attributes),
    kind: ForwardRules,
    devices: &[&str],
) -> io::Result<()> {
    let mut installed = chain.rules()?;
    // Both kinds may belong at the same place, in any order.
    installed.retain(|rule| has_comment(rule, kind.comment()) || !has_comment(rule, "overlay: "));
    let is_ours = |rule: &Attributes| has_comment(rule, kind.comment());
    let forward = Forward {
        rules: installed.iter().map(|rule| if is_ours(rule) { Kind::Ours } else { kind_of(rule) }).collect(),
        has_drop_policy: batch::has_drop_policy(found),
        has_docker_user: ChainId { name: DOCKER_USER, ..chain }.get().is_ok(),
    };
    let Placement { rules, end, is_in_place } = forward.place(kind, devices);
    let next = installed.get(end).and_then(handle);
    let rules = rules.into_iter().map(|own| match own {
        Own::DockerUser => Rule::new(kind.comment()).counted().jump(DOCKER_USER),
        Own::From(device) => Rule::new(kind.comment()).iifname(device).counted().accept(),
        Own::To(device) => Rule::new(kind.comment()).oifname(device).counted().accept(),
    });
    let desired: Vec<_> = rules.map(|rule| chain.new_rule_before(rule, next)).collect();
    let ours = || installed.iter().filter(|rule| is_ours(rule));
    let canonical = desired.iter().map(|rule| canonical::of_rule(&batch::attributes(rule)));
    if is_in_place && ours().map(canonical::of_rule).eq(canonical) {
        return Ok(());
    }
    let deletions = ours().filter_map(|rule| {
        let mut attributes = chain.rule_attributes();
        attributes.push(RuleAttribute::Handle(handle(rule)?));
        Some(NfTablesMessage::DeleteRule(RuleMessage { attributes }))
    });
    batch::send(chain.family, deletions.chain(desired))
}

fn handle(rule: &Attributes) -> Option<u64> {
    Some(u64::from_be_bytes(rule.get(HANDLE)?.try_into().ok()?))
}

/// After `iptables-save` and `iptables-restore`, the comment is in a match instead of the user data.
fn has_comment(rule: &Attributes, comment: &str) -> bool {
    [USERDATA, EXPRESSIONS].into_iter().any(|kind| rule.contains(kind, comment.as_bytes()))
}

fn kind_of(rule: &Attributes) -> Kind {
    let expressions = NlasIterator::new(rule.get(EXPRESSIONS).unwrap_or_default()).flatten();
    let expressions = expressions.filter_map(|each| Attributes::read(each.value()).ok());
    let expressions: Vec<_> = expressions.filter(|expression| !is_annotation(expression)).collect();
    let is_dockers =
        |verdict: Attributes| verdict.get(CHAIN).is_some_and(|name| name.starts_with(DOCKER.as_bytes()));
    match &expressions[..] {
        [.., last] if verdict(last).is_some_and(is_dockers) => Kind::Dockers,
        [only] if drops(only) => Kind::CatchAll,
        _ => Kind::Other,
    }
}

fn is_annotation(expression: &Attributes) -> bool {
    expression.get(NAME) == Some(b"counter\0") || is_extension(expression, b"comment\0")
}

fn drops(expression: &Attributes) -> bool {
    expression.get(NAME) == Some(b"reject\0")
        || is_extension(expression, b"REJECT\0")
        || verdict(expression).is_some_and(|verdict| verdict.get(CODE) == Some(DROP))
}

/// Whether an expression is the match or target of iptables with this name.
fn is_extension(expression: &Attributes, name: &[u8]) -> bool {
    expression.nested(DATA).is_some_and(|data| data.get(NAME) == Some(name))
}

fn verdict(expression: &Attributes) -> Option<Attributes> {
    (expression.get(NAME)? == b"immediate\0")
        .then(|| expression.nested(DATA)?.nested(DATA)?.nested(VERDICT))?
}
