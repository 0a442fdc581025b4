//! iptables-nft, whose tables are ordinary nftables tables.

use std::io;

use netlink_packet_netfilter::{
    NetfilterProtoFamily,
    nftables::{NfTablesMessage, RuleAttribute, RuleMessage},
};

use super::{DOCKER, DOCKER_USER, Forward, ForwardRules, Kind, Own, Placement};
use crate::firewall::{
    FirewallError,
    attributes::Attributes,
    batch::{self, ChainId, EXPRESSIONS, USERDATA},
    canonical,
    expression::{Verdict, XT_NAME, is_annotation},
    none_if_missing,
    rule::Rule,
};

/// The attribute with a rule's handle.
const HANDLE: u16 = 3;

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
    let mut expressions = batch::expressions(rule);
    expressions.retain(|(name, data)| !is_annotation(name, data));
    let Some(((name, data), matches)) = expressions.split_last() else { return Kind::Other };
    let drops = match (name.as_str(), Verdict::of(data)) {
        ("immediate", Some(Verdict::Jump(chain) | Verdict::Goto(chain))) if chain.starts_with(DOCKER) => {
            return Kind::Dockers;
        }
        ("immediate", Some(Verdict::Drop)) | ("reject", _) => true,
        ("target", _) => data.text(XT_NAME) == "REJECT",
        _ => false,
    };
    if drops && matches.is_empty() { Kind::CatchAll } else { Kind::Other }
}
