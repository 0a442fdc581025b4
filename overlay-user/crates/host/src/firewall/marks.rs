//! The rules that tell the programs what the firewall admitted, through the packet mark.
//!
//! The programs drop outside traffic without a mark. So while the table is missing, no outside packet enters a network,
//! and neither does the host's reply to a container that reaches it.

use overlay_common::mark::{ADMITTED, FIREWALL_MASK, PUBLISHED, PUBLISHED_FROM_NODE, ROUTED};

use super::{
    Interface,
    rule::{End, Rule},
};

/// The rules of an interface's own chain, which sees only the packets that leave through it. The first match decides.
/// `masquerades_containers`: the network's containers reach its published ports only with the host's address.
pub(super) fn marks(iface: &Interface, masquerades_containers: bool) -> Vec<Rule> {
    if !(iface.egress || iface.published) {
        return Vec::new();
    }
    let rule = Rule::new;
    let marked = |rule: Rule, mark| rule.mark(FIREWALL_MASK, mark).accept();
    let published = |rule: Rule| rule.was_translated().original_direction();
    let mut rules = Vec::new();
    // Most packets match one of these two shortcuts, which compare no device name.
    if iface.egress && (iface.published || iface.host.is_some()) {
        rules.push(marked(rule("replies").reply_direction(), ADMITTED));
    }
    if iface.published && masquerades_containers {
        let external = rule("external clients").only_destination_translated().forwarded();
        rules.push(marked(if iface.egress { external } else { external.original_direction() }, PUBLISHED));
    }
    if iface.published {
        rules.push(marked(
            published(rule("published, from this host").locally_generated()),
            PUBLISHED_FROM_NODE,
        ));
        rules.push(marked(
            published(rule("published, from a container")).iifname(&iface.device),
            PUBLISHED_FROM_NODE,
        ));
    }
    if iface.pods {
        // The traffic policy for external clients applies to the masqueraded ones too.
        let masqueraded =
            iface.masqueraded_clients.iter().map(|(vip, _)| rule("published, masqueraded").daddr(*vip));
        rules.extend(masqueraded.map(|rule| marked(published(rule), PUBLISHED)));
    }
    // Traffic from the host's own address, also after masquerading, needs no mark and takes the fast path. But only a mark
    // leads from the number of a shared port to its target.
    let own = iface.host.iter().flatten().map(|ip| {
        let own = rule("the host itself").in_subnet(End::Source, (*ip).into());
        if iface.shares_ports { own.untranslated() } else { own }.accept()
    });
    rules.extend(own);
    if iface.published {
        rules.push(marked(published(rule("published")), PUBLISHED));
    }
    if iface.pods {
        // A remote pod would reply to any other address of this host through its own node.
        rules.push(marked(
            rule("the host at another address").locally_generated().original_direction(),
            ROUTED,
        ));
    }
    if iface.routed_clients {
        rules.push(marked(rule("routed clients").forwarded().original_direction(), ROUTED));
    }
    if iface.egress {
        // This includes untracked packets, such as the replies of NodeLocal DNSCache.
        rules.push(marked(rule("admitted"), ADMITTED));
    } else {
        rules.push(marked(rule("replies of published ports").was_translated(), ADMITTED));
    }
    rules
}
